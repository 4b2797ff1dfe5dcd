-- Whatever locks rows is a procedure that commits before it answers. PostgreSQL sends a function's rows first, so a client
-- that stops reading would keep the locks. Nothing here outlasts a transaction, so a pooler may change the connection.
--
-- Locks are taken in this order: owner, chords by id, queues by name, messages. Cleaning skips the messages that others have locked.

-- Commits what has been done, and begins a transaction that does not depend on the server's settings.
CREATE OR REPLACE PROCEDURE @schema@.next_transaction(_is_durable boolean) LANGUAGE plpgsql AS $$
DECLARE
    ignored text;
BEGIN
    COMMIT;
    -- At a stricter level, a row that another worker has claimed is an error.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    -- These tables are empty at one moment and large at the next, so no plan may rely on statistics.
    ignored := set_config('enable_seqscan', 'off', true) || set_config('enable_bitmapscan', 'off', true)
        || set_config('enable_sort', 'off', true) || set_config('jit', 'off', true)
        || set_config('plan_cache_mode', 'force_generic_plan', true);
    -- A send waits for maintenance. A task would lose the retry that it cannot send.
    ignored := set_config('lock_timeout', '0', true);
    IF NOT _is_durable THEN
        ignored := set_config('synchronous_commit', 'off', true);
    ELSIF current_setting('synchronous_commit') = 'off' THEN
        ignored := set_config('synchronous_commit', 'local', true);
    END IF;
END
$$;

-- Whether a time is within a span before now. One in the future shows that the clock was set back.
CREATE OR REPLACE FUNCTION @schema@.is_recent(_time timestamptz, _span interval) RETURNS boolean LANGUAGE sql AS $$
    SELECT _time BETWEEN clock_timestamp() - _span AND clock_timestamp()
$$;

-- The time is in the key, so that the index finds the row at once among the dead ones that an old snapshot keeps.
CREATE OR REPLACE FUNCTION @schema@.last_sweep() RETURNS @schema@.sweep LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN (SELECT one FROM @schema@.sweep AS one ORDER BY swept_at DESC LIMIT 1);
END
$$;

-- Fails during a restore, which adds the primary keys last. Rows that are written before that could keep it from doing so.
CREATE OR REPLACE FUNCTION @schema@.require_whole() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (
        SELECT FROM unnest(@tables@) AS name
        WHERE (SELECT true FROM pg_catalog.pg_index WHERE indrelid = to_regclass('@schema@.' || name) AND indisprimary) IS NULL
    ) THEN
        RAISE undefined_table USING MESSAGE = 'the schema @schema@ lacks tables or keys, as during a restore';
    END IF;
END
$$;

-- Differs for any two databases, and changes when their server restarts. A copy of a server has all its other marks.
CREATE OR REPLACE FUNCTION @schema@.database_mark() RETURNS text LANGUAGE sql AS $$
    SELECT concat((date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint, ' ',
        (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
$$;

-- Changes with each restart, crash and failover.
CREATE OR REPLACE FUNCTION @schema@.mark() RETURNS text LANGUAGE sql AS $$
    SELECT concat(extract(epoch FROM pg_postmaster_start_time()), '-', extract(epoch FROM (@schema@.last_sweep()).created_at))
$$;

-- Changes with a failover, but not with a restart or a crash, which lose no durable commit. A promotion begins a timeline.
CREATE OR REPLACE FUNCTION @schema@.timeline() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT system_identifier FROM pg_control_system()) || '-' || left(pg_walfile_name(pg_current_wal_lsn()), 8);
-- Some hosted servers hide their log.
EXCEPTION WHEN OTHERS THEN
    RETURN @schema@.mark();
END
$$;

-- Whether commits wait for a standby, so that a failover loses none.
CREATE OR REPLACE FUNCTION @schema@.is_replicated() RETURNS boolean LANGUAGE sql AS $$
    SELECT current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') NOT IN ('off', 'local')
$$;

-- Stores a number for a day, and answers with the one before, or 0.
CREATE OR REPLACE PROCEDURE @schema@.set_stamp(_name text, _number bigint, INOUT previous bigint DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    previous := coalesce((SELECT number FROM @schema@.stamp WHERE name = _name FOR UPDATE), 0);
    INSERT INTO @schema@.stamp VALUES (_name, _number, clock_timestamp() + interval '1 day')
    ON CONFLICT (name) DO UPDATE SET number = excluded.number, expires_at = excluded.expires_at;
    COMMIT;
END
$$;

-- Whether the server works on a call of a client that has heard nothing for a while. Behind a pooler, the client does not know
-- its process, so any call of that age may be its own.
CREATE OR REPLACE FUNCTION @schema@.is_at_work(_process integer) RETURNS boolean LANGUAGE sql AS $$
    SELECT EXISTS (
        SELECT FROM pg_stat_activity
        WHERE state = 'active' AND wait_event_type IS DISTINCT FROM 'Client' AND coalesce(
            pid = _process,
            datname = current_database() AND starts_with(query, 'CALL @schema@.') AND query_start < now() - interval '8 s'))
$$;
