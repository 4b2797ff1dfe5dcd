-- Whoever sends or renews first in a second cleans up for all, so the tables stay bounded without any worker.

-- Returns for how long the server has answered without a pause, or NULL if it is not this caller's turn.
CREATE OR REPLACE FUNCTION @schema@.begin_sweep() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    last @schema@.sweep;
    listeners integer;
BEGIN
    IF NOT pg_try_advisory_xact_lock('@schema@.sweep'::regclass::oid::integer, 0) THEN
        RETURN NULL;
    END IF;
    last := @schema@.last_sweep();
    IF @schema@.is_recent(last.swept_at, '1 s') THEN
        RETURN NULL;
    END IF;
    IF @schema@.is_recent(last.swept_at, '5 s') IS NOT TRUE THEN
        last.watched_since := moment;
    END IF;
    PERFORM @schema@.require_whole();
    SELECT count(*) INTO listeners FROM @schema@.owner WHERE listens;
    DELETE FROM @schema@.sweep WHERE swept_at = last.swept_at;
    INSERT INTO @schema@.sweep VALUES (
        coalesce(last.created_at, moment), moment, last.watched_since,
        interval '1 ms' * CASE listeners WHEN 0 THEN 100 ELSE greatest(listeners, 2) END,
        coalesce(last.cleaned_at, '-infinity'), coalesce(last.cleaning_took, '0'));
    RETURN moment - last.watched_since;
END
$$;

-- After an outage all owners have been silent, so each gets time to come back. Rare senders never watch for that long.
CREATE OR REPLACE FUNCTION @schema@.has_to_lapse(_owner @schema@.owner, _watched interval) RETURNS boolean LANGUAGE sql AS $$
    SELECT clock_timestamp() - @schema@.last_renewal(_owner)
        >= CASE WHEN _watched >= interval '3 s' THEN _owner.lapses_after ELSE greatest(_owner.lapses_after, interval '10 min') END
$$;

CREATE OR REPLACE FUNCTION @schema@.is_lost(_owner @schema@.owner, _watched interval) RETURNS boolean LANGUAGE sql AS $$
    SELECT clock_timestamp() - @schema@.last_renewal(_owner) >= _owner.lost_after
        AND _watched >= least(_owner.lost_after / 4, interval '15 s')
$$;

-- Returns the queue of each message that it has requeued.
CREATE OR REPLACE FUNCTION @schema@.sweep_owner(_owner bigint, _watched interval) RETURNS text[] LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
DECLARE
    silent @schema@.owner;
BEGIN
    IF pg_try_advisory_xact_lock(_owner) THEN
        SELECT * INTO silent FROM @schema@.owner WHERE id = _owner;
        IF silent.has_lapsed OR @schema@.has_to_lapse(silent, _watched) THEN
            PERFORM @schema@.lapse(_owner);
            SELECT * INTO silent FROM @schema@.owner WHERE id = _owner;
            IF @schema@.is_lost(silent, _watched) OR NOT EXISTS (SELECT FROM @schema@.message WHERE owner = _owner) THEN
                RETURN @schema@.remove_owner(_owner);
            END IF;
        END IF;
    END IF;
    RETURN '{}';
EXCEPTION WHEN lock_not_available THEN
    RETURN '{}';
END
$$;

-- Deletes a bounded amount of what has expired. Behind an old snapshot that gets slow, so it has a twentieth of the time.
-- That is too little for many results. So it takes no rest while it is quick but behind with them, and returns whether that is so.
CREATE OR REPLACE FUNCTION @schema@.delete_expired() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    goes_on boolean;
    moment timestamptz := clock_timestamp();
    last @schema@.sweep := @schema@.last_sweep();
    ended text;
BEGIN
    IF NOT pg_try_advisory_xact_lock('@schema@.sweep'::regclass::oid::integer, 1)
        OR @schema@.is_recent(last.cleaned_at, least(20 * last.cleaning_took, '30 s'))
    THEN
        RETURN false;
    END IF;
    DELETE FROM @schema@.transient_message WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM @schema@.transient_message WHERE expires_at <= moment LIMIT 50000 FOR UPDATE SKIP LOCKED));
    -- A reader that lags loses the oldest events or commands. Results have no time to live, and only end with their queue.
    IF pg_table_size('@schema@.transient_message') > 64e6 THEN
        FOR ended IN SELECT name FROM @schema@.queue WHERE is_temporary AND message_ttl IS NOT NULL LOOP
            DELETE FROM @schema@.transient_message WHERE ctid = ANY (ARRAY(
                SELECT ctid FROM @schema@.transient_message WHERE queue = ended AND id <= (
                    SELECT id FROM @schema@.transient_message WHERE queue = ended ORDER BY id DESC OFFSET 50000 LIMIT 1
                ) LIMIT 50000 FOR UPDATE SKIP LOCKED));
        END LOOP;
    END IF;
    DELETE FROM @schema@.revocation WHERE key = ANY (ARRAY(
        SELECT key FROM @schema@.revocation WHERE expires_at <= moment LIMIT 50000 FOR UPDATE SKIP LOCKED));
    DELETE FROM @schema@.wakeup WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM @schema@.wakeup WHERE NOT @schema@.is_recent(sent_at, '1 s') FOR UPDATE SKIP LOCKED));
    DELETE FROM @schema@.shortcut WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM @schema@.shortcut WHERE NOT @schema@.is_recent(made_at, '1 min') FOR UPDATE SKIP LOCKED));
    DELETE FROM @schema@.stamp WHERE name = ANY (ARRAY(
        SELECT name FROM @schema@.stamp WHERE expires_at <= moment FOR UPDATE SKIP LOCKED));
    FOR ended IN SELECT name FROM @schema@.ledger WHERE expires AND holder_until < moment - interval '1 hour' FOR UPDATE SKIP LOCKED LOOP
        DELETE FROM @schema@.ledger_row WHERE ledger = ended;
        DELETE FROM @schema@.ledger WHERE name = ended;
    END LOOP;
    goes_on := @schema@.delete_expired_results();
    goes_on := goes_on AND clock_timestamp() - moment < interval '1 s';
    UPDATE @schema@.sweep SET cleaned_at = moment, cleaning_took = CASE WHEN goes_on THEN '0' ELSE clock_timestamp() - moment END
    WHERE swept_at = (SELECT (@schema@.last_sweep()).swept_at);
    RETURN goes_on;
END
$$;

-- The caller waits for it, so it leaves the rest to the next sweep after a while.
CREATE OR REPLACE PROCEDURE @schema@.sweep_if_due() LANGUAGE plpgsql AS $$
DECLARE
    deadline timestamptz := clock_timestamp() + interval '200 ms';
    watched interval;
    silent bigint;
    ended text;
    queues text[];
    is_behind boolean;
    ignored text := set_config('lock_timeout', '0', true);
    -- With a variable as its argument, is_recent is inlined. Otherwise each send and poll would plan it.
    swept timestamptz := (@schema@.last_sweep()).swept_at;
BEGIN
    IF @schema@.is_recent(swept, '1 s') THEN
        RETURN;
    END IF;
    CALL @schema@.next_transaction(false);
    watched := @schema@.begin_sweep();
    IF watched IS NULL THEN
        RETURN;
    END IF;
    CALL @schema@.next_transaction(false);
    PERFORM @schema@.index_tasks();
    CALL @schema@.next_transaction(false);
    is_behind := @schema@.delete_expired();
    CALL @schema@.settle_revokes();
    FOREACH silent IN ARRAY ARRAY(
        SELECT id FROM @schema@.owner AS one
        WHERE CASE WHEN has_lapsed THEN @schema@.is_lost(one, watched) ELSE @schema@.has_to_lapse(one, watched) END
    ) LOOP
        CALL @schema@.next_transaction(false);
        queues := @schema@.sweep_owner(silent, watched);
        CALL @schema@.commit_and_wake(@schema@.wakeup_names(queues));
        EXIT WHEN clock_timestamp() > deadline;
    END LOOP;
    LOOP
        CALL @schema@.next_transaction(false);
        SELECT name INTO ended FROM @schema@.queue WHERE ends_at <= now() LIMIT 1 FOR UPDATE SKIP LOCKED;
        EXIT WHEN NOT FOUND;
        IF @schema@.has_own_tasks(ended, NULL) THEN
            UPDATE @schema@.queue SET ends_at = clock_timestamp() + greatest(expires, interval '1 min') WHERE name = ended;
        ELSE
            PERFORM @schema@.drop_queue(ended, @schema@.is_broadcast(ended));
        END IF;
        EXIT WHEN clock_timestamp() > deadline;
    END LOOP;
    WHILE is_behind AND clock_timestamp() < deadline LOOP
        CALL @schema@.next_transaction(false);
        is_behind := @schema@.delete_expired();
    END LOOP;
    COMMIT;
END
$$;

-- Adds a header with the time of their last renewal to the tasks of an owner that is _gone for certain, and of those that are about
-- to count as lost. By that, the next worker tells them from tasks that a living one has returned.
--
-- A sweep returns rows without the header, so workers call this twice during an owner's last 45 s.
CREATE OR REPLACE PROCEDURE @schema@.mark_abandoned(_header text, _gone bigint) LANGUAGE plpgsql AS $$
DECLARE
    last @schema@.sweep;
    dead record;
BEGIN
    CALL @schema@.next_transaction(true);
    last := @schema@.last_sweep();
    FOR dead IN
        SELECT id, jsonb_build_object(_header, ceil(extract(epoch FROM @schema@.last_renewal(one)))::bigint) AS mark
        FROM @schema@.owner AS one
        WHERE id = _gone OR has_lapsed AND lost_after > interval '45 s' AND clock_timestamp() - renewed_at >= lost_after - interval '45 s'
            -- After an outage all owners have been silent, and get time to come back.
            AND last.swept_at - last.watched_since >= interval '10 s'
    LOOP
        UPDATE @schema@.message SET added_headers = coalesce(added_headers, '{}') || dead.mark WHERE id = ANY (ARRAY(
            SELECT id FROM @schema@.message
            WHERE owner = dead.id AND task_id IS NOT NULL AND (added_headers @> dead.mark) IS NOT TRUE FOR UPDATE SKIP LOCKED));
    END LOOP;
    COMMIT;
END
$$;
