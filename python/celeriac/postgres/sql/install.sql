-- Installs version @version@ of celeriac's broker, limit store and result store, or migrates to it. It is one statement, so it is atomic wherever it runs.
DO $install$
DECLARE
    installed integer;
    earlier oid[];
    one record;
BEGIN
-- At a stricter level, its snapshot would be older than its lock.
IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
END IF;
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = '20 s';
-- The key spells "celeriac".
PERFORM pg_advisory_xact_lock(7162249965369647459);
-- Opening a catalog shows this session what others have created while it waited.
earlier := ARRAY(
    SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = to_regnamespace('@schema@')
    UNION ALL SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = to_regnamespace('@schema@'));
IF (SELECT relkind FROM pg_catalog.pg_class WHERE oid = to_regclass('@schema@.version')) = 'v' THEN
    SELECT number INTO installed FROM @schema@.version;
ELSE
    installed := (coalesce(to_regproc('@schema@.lock_owner'), to_regproc('@schema@.limit_exchange')) IS NOT NULL)::integer;
END IF;
IF installed >= @version@ THEN
    RETURN;
END IF;
-- IF NOT EXISTS would need the right to create schemas even if this one exists.
IF to_regnamespace('@schema@') IS NULL THEN
    CREATE SCHEMA @schema@;
END IF;

@include broker/ids.sql

-- All workers wait behind a statement that waits for a lock. So it soon gives up, and keeps other attempts away for a while.
SET LOCAL lock_timeout = '200 ms';
FOR attempt IN 1 .. 5 LOOP
BEGIN
IF installed < 2 THEN
@include versions/1.sql
@include versions/2.sql
END IF;
IF installed < 3 THEN
@include versions/3.sql
END IF;
EXIT;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    PERFORM pg_sleep(1);
    IF attempt = 5 THEN
        RAISE lock_not_available USING MESSAGE = 'the schema @schema@ cannot be migrated while a dump or a long transaction uses its tables';
    END IF;
END;
END LOOP;

@include broker/transactions.sql
@include broker/priorities.sql
@include broker/topology.sql
@include broker/waking.sql
@include broker/owners.sql
@include broker/sweeping.sql
@include broker/revokes.sql
@include broker/sending.sql
@include broker/shortcuts.sql
@include broker/ends.sql
@include broker/polling.sql
@include broker/queues.sql
@include broker/ledgers.sql
@include limits/floors.sql
@include limits/sources.sql
@include limits/rates.sql
@include limits/passing.sql
@include limits/lanes.sql
@include limits/messages.sql
@include limits/unique.sql
@include limits/permits.sql
@include limits/offers.sql
@include limits/clients.sql
@include limits/rows.sql
@include limits/repair.sql
@include limits/exchange.sql
@include limits/list.sql
@include results/writes.sql
@include results/chords.sql
@include results/expiry.sql
@include results/reading.sql
@include results/tasks.sql
@include results/retrying.sql

PERFORM @schema@.index_tasks();

-- A client works with any schema whose oldest_client is not above its own version. `state.sql` reads the text of this view.
EXECUTE format(
    'CREATE OR REPLACE VIEW @schema@.version AS SELECT @version@ AS number, %s AS oldest_client',
    CASE installed WHEN 0 THEN @version@ ELSE installed END);

-- A role gets the permissions that it had on the tasks for all that is new. pg_dump also needs to read the sequences.
FOR one IN
    SELECT DISTINCT privilege, target, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role
    FROM pg_catalog.pg_class AS tasks, aclexplode(coalesce(relacl, acldefault('r', relowner))), LATERAL (
        SELECT privilege_type, oid::regclass::text FROM pg_catalog.pg_class
        WHERE relnamespace = tasks.relnamespace AND CASE
            WHEN oid = ANY (earlier) THEN privilege_type = 'SELECT' AND relname IN ('message_id_seq', 'limit_serial', 'limit_flush')
            WHEN relkind = 'S' THEN privilege_type IN ('SELECT', 'UPDATE')
            ELSE relkind IN ('r', 'v') AND privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE') END
        -- A role that only sends has to read this too (`may_send.sql`).
        UNION ALL SELECT 'SELECT', '@schema@.pending_revoke' WHERE privilege_type = 'INSERT' AND '@schema@.pending_revoke'::regclass <> ALL (earlier)
        UNION ALL SELECT 'EXECUTE', 'ROUTINE ' || oid::regprocedure FROM pg_catalog.pg_proc
        WHERE pronamespace = tasks.relnamespace AND oid <> ALL (earlier)
    ) AS wanted (privilege, target)
    WHERE tasks.oid IN ('@schema@.message'::regclass, '@schema@.limit_entry'::regclass) AND tasks.oid = ANY (earlier)
LOOP
    EXECUTE format('GRANT %s ON %s TO %s', one.privilege, one.target, one.role);
END LOOP;
END
$install$;
