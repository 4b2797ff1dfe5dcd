-- Polling alone is right for a caller, and a notification only ends a pause early. Each one wakes the server's process of every
-- listener of the database. So few callers may listen at once, and only the results that they await are notified.
--
-- A caller's channel is "celeriac_" with the id of its process in the server. The payload is the id_key of a task with a new state.

-- The stored dicts of these tasks, each with its place among the ids, from 1. They are about 8 MB at most: if `is_cut`, the caller
-- asks again for the others.
CREATE OR REPLACE FUNCTION @schema@.read_results(
    _ids text[], _only_final boolean, OUT places integer[], OUT metas bytea[], OUT is_cut boolean
) LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    SELECT coalesce(array_agg(place), '{}'), coalesce(array_agg(meta), '{}'), coalesce(sum(size) >= 8e6, false)
    INTO places, metas, is_cut FROM (
        SELECT place, meta, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier
        FROM unnest(_ids) WITH ORDINALITY AS wanted (name, place), LATERAL (
            SELECT meta, octet_length(meta) AS size FROM @schema@.result AS one
            WHERE id = @schema@.id_key(name) AND state IS NOT NULL AND @schema@.is_final(state) >= _only_final AND NOT @schema@.has_expired(one)
            LIMIT 1
        ) AS found
    ) AS sized WHERE earlier < 8e6;
END
$$;

-- The *progress* of these tasks: their states that are not final, also the replaced ones, the oldest first. Each task has a time in
-- _after, and each state one in `times`, in microseconds. Only later states count. The rest is as in read_results.
CREATE OR REPLACE FUNCTION @schema@.read_progress(
    _ids text[], _after bigint[], OUT places integer[], OUT times bigint[], OUT metas bytea[], OUT is_cut boolean
) LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    SELECT coalesce(array_agg(place), '{}'), coalesce(array_agg((extract(epoch FROM stored_at) * 1e6)::bigint), '{}'),
        coalesce(array_agg(meta), '{}'), coalesce(sum(octet_length(meta)) >= 8e6, false)
    INTO places, times, metas, is_cut FROM (
        SELECT place, stored_at, meta, sum(octet_length(meta)) OVER (ORDER BY stored_at ROWS UNBOUNDED PRECEDING) - octet_length(meta) AS earlier
        FROM unnest(_ids, _after) WITH ORDINALITY AS wanted (name, after, place), LATERAL (
            SELECT stored_at, meta FROM @schema@.replaced_state WHERE id = @schema@.id_key(name) AND expires_at > now()
            UNION ALL SELECT stored_at, meta FROM @schema@.result AS one
            WHERE id = @schema@.id_key(name) AND NOT @schema@.is_final(state) AND NOT @schema@.has_expired(one)
        ) AS found WHERE stored_at > 'epoch'::timestamptz + after * interval '1 us'
    ) AS sized WHERE earlier < 8e6;
END
$$;

CREATE OR REPLACE FUNCTION @schema@.read_group(_id text) RETURNS bytea LANGUAGE sql SET enable_seqscan = off SET jit = off AS $$
    SELECT meta FROM @schema@.saved_group WHERE id = @schema@.id_key(_id) AND (expires_at <= now()) IS NOT TRUE
$$;

-- Has this connection listen, unless 64 others do, and answers whether it does. Call it only without a pooler, and once
-- before each stop_listening.
CREATE OR REPLACE FUNCTION @schema@.start_listening() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    FOR place IN 0 .. 63 LOOP
        IF pg_try_advisory_lock('@schema@.awaited'::regclass::oid::integer, place) THEN
            EXECUTE 'LISTEN celeriac_' || pg_backend_pid();
            RETURN true;
        END IF;
    END LOOP;
    RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION @schema@.stop_listening() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'UNLISTEN celeriac_' || pg_backend_pid();
    PERFORM pg_advisory_unlock_all();
END
$$;

-- Has the states of these tasks notified to this connection for a minute, and then reads them like read_results. The commit in between
-- keeps a state from being missed.
CREATE OR REPLACE PROCEDURE @schema@.await_results(
    _ids text[], _only_final boolean, INOUT places integer[] DEFAULT NULL, INOUT metas bytea[] DEFAULT NULL, INOUT is_cut boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(false);
    INSERT INTO @schema@.awaited
    SELECT DISTINCT key COLLATE "C", pg_backend_pid(), now() + interval '1 min' FROM unnest(@schema@.id_keys(_ids)) AS key ORDER BY 1
    ON CONFLICT (id, listener) DO UPDATE SET expires_at = excluded.expires_at;
    COMMIT;
    SELECT * INTO places, metas, is_cut FROM @schema@.read_results(_ids, _only_final);
END
$$;

-- Notifies the callers that await these tasks.
CREATE OR REPLACE FUNCTION @schema@.notify_callers(_keys text[]) RETURNS void LANGUAGE plpgsql SET lock_timeout = '10ms' AS $$
DECLARE
    workers integer := (SELECT count(*) FROM @schema@.owner WHERE listens);
    moment timestamptz := clock_timestamp();
BEGIN
    -- The more workers listen, the rarer are notifications. No queue has this name.
    IF workers > 10 THEN
        IF EXISTS (SELECT FROM @schema@.wakeup WHERE queue = E'\n' AND sent_at BETWEEN moment - workers * interval '0.2 ms' AND moment) THEN
            RETURN;
        END IF;
        INSERT INTO @schema@.wakeup VALUES (E'\n', moment) ON CONFLICT DO NOTHING;
    END IF;
    IF pg_notification_queue_usage() <= 0.5 THEN
        PERFORM pg_notify('celeriac_' || listener, id) FROM @schema@.awaited WHERE id = ANY (_keys);
    END IF;
-- The states are committed, and a poll finds them in any case.
EXCEPTION WHEN OTHERS OR query_canceled THEN
    NULL;
END
$$;

-- Like commit_and_wake, also for the callers that await the tasks with these keys.
CREATE OR REPLACE PROCEDURE @schema@.commit_and_wake_all(_names text[], _keys text[]) LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(_keys) = 0 THEN
        CALL @schema@.commit_and_wake(_names);
        RETURN;
    END IF;
    CALL @schema@.next_transaction(false);
    IF cardinality(_names) > 0 THEN
        PERFORM @schema@.notify(_names);
    END IF;
    IF EXISTS (SELECT FROM @schema@.awaited WHERE id = ANY (_keys)) THEN
        PERFORM @schema@.notify_callers(_keys);
    END IF;
    COMMIT;
END
$$;
