-- The row of a failed task keeps its message (the write "failed"), until that is *taken* by a retry or a deletion. The row's facts
-- then remain as a record of it. With celeriac_keep_failed, the queue celeriac.failed has a copy, which goes with the message.

-- An envelope as JSON in ASCII and without escapes. The server then passes on any value unchanged, even one that it cannot hold.
CREATE OR REPLACE FUNCTION @schema@.masked(_envelope bytea) RETURNS json LANGUAGE sql IMMUTABLE AS $$
    SELECT @schema@.quote_nan(
        replace(replace(replace(replace(replace(
            encode(_envelope, 'escape'), '%', '%p'), E'\\\\', '%b'), E'\\', '%o'), '%b%b', '%B'), '%b"', '%q'),
        '%n')::json
$$;

CREATE OR REPLACE FUNCTION @schema@.unmasked(_envelope json) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
    SELECT decode(
        replace(replace(replace(replace(replace(replace(replace(
            _envelope::text, '"%n', ''), '%n"', ''), '%q', '%b"'), '%B', '%b%b'), '%o', E'\\'), '%b', E'\\\\'), '%p', '%'),
        'escape')
$$;

-- An object without the members whose names match a pattern, and with new ones.
CREATE OR REPLACE FUNCTION @schema@.edited(_object json, _dropped text, _new json) RETURNS json LANGUAGE sql STABLE AS $$
    SELECT json_object_agg(key, value) FROM (
        SELECT * FROM json_each(_object) WHERE key !~ ('^(' || _dropped || ')$') AND _new -> key IS NULL
        UNION ALL SELECT * FROM json_each(_new)
    ) AS members
$$;

-- The envelope of a retry. `FailedTask::again` in crates/worker/src/failed/task.rs makes the same changes for all other brokers.
CREATE OR REPLACE FUNCTION @schema@.envelope_again(_envelope bytea, _new_id uuid) RETURNS bytea LANGUAGE sql AS $$
    SELECT @schema@.unmasked(@schema@.edited(old, 'redelivered', json_build_object(
        'headers', @schema@.edited(
            old -> 'headers',
            'celeriac_(again|alone|dead_letter_reason|deliveries|handovers|unknown_since)|redelivered|timestamp_in_ms'
                '|x-(acquired-count|death|delivery-count|first-death-|last-death-).*',
            json_build_object(
                'id', _new_id, 'parent_id', old #> '{headers, id}', 'celeriac_retry_of', old #> '{headers, id}',
                'retries', 0, 'eta', NULL, 'expires', NULL, 'group', NULL, 'group_index', NULL)),
        'properties', @schema@.edited(
            old -> 'properties', 'expiration|timestamp|user_id',
            json_build_object('correlation_id', _new_id, 'delivery_tag', gen_random_uuid())))))
    FROM @schema@.masked(_envelope) AS old
$$;

-- Returns the row as it was, or NULL if it has no message. Of two callers, the second waits for the first.
CREATE OR REPLACE FUNCTION @schema@.take_failed(_id text, _record jsonb) RETURNS @schema@.result
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    key text := @schema@.id_key(_id);
    failed @schema@.result;
BEGIN
    SELECT * INTO failed FROM @schema@.result AS one WHERE id = key AND envelope IS NOT NULL AND NOT @schema@.has_expired(one) FOR UPDATE;
    IF FOUND THEN
        UPDATE @schema@.result SET facts = _record, envelope = NULL, body = NULL WHERE id = key;
        DELETE FROM @schema@.message WHERE id = ANY (ARRAY(
            SELECT id FROM @schema@.message WHERE task_id = key AND queue || '' = 'celeriac.failed' FOR UPDATE SKIP LOCKED));
    END IF;
    RETURN failed;
END
$$;

-- Sends a failed task again in the caller's transaction, and returns its new id. The old one keeps the state FAILURE. It returns NULL
-- and changes nothing if no row keeps the task's message, or if the task runs again by itself, because it was not acknowledged.
CREATE OR REPLACE FUNCTION @schema@.retry(_id text, _new_id uuid DEFAULT gen_random_uuid()) RETURNS text
LANGUAGE plpgsql STRICT SET enable_seqscan = off SET jit = off AS $$
DECLARE
    key text := @schema@.id_key(_id);
    failed @schema@.result;
    queues text[];
BEGIN
    IF NOT EXISTS (SELECT FROM @schema@.message WHERE task_id = key AND queue <> 'celeriac.failed') THEN
        failed := @schema@.take_failed(key, jsonb_build_object('retried_as', _new_id));
    END IF;
    IF failed.id IS NULL THEN
        RETURN NULL;
    END IF;
    queues := @schema@.enqueue(
        failed.facts - 'due' || jsonb_build_object('task_id', _new_id), @schema@.envelope_again(failed.envelope, _new_id), failed.body,
        _commits_too => true);
    -- Workers hear nothing before the commit, so many retries in one transaction need only one notification.
    IF current_setting('celeriac.woken', true) IS DISTINCT FROM queues::text THEN
        PERFORM @schema@.notify(queues), set_config('celeriac.woken', queues::text, true);
    END IF;
    RETURN _new_id;
END
$$;

-- Deletes the message of a failed task, and returns whether there was one. Its result stays.
CREATE OR REPLACE FUNCTION @schema@.discard_failed(_id text) RETURNS boolean LANGUAGE sql AS $$
    SELECT id IS NOT NULL FROM @schema@.take_failed(_id, '{}')
$$;

-- The failed tasks that only their rows keep, and that no queue has. As in the view `task`, no join may depend on statistics.
CREATE OR REPLACE VIEW @schema@.kept_failure AS
SELECT id, stored_at, expires_at, details, meta, facts, envelope, body FROM @schema@.result AS one
WHERE envelope IS NOT NULL AND (expires_at <= now()) IS NOT TRUE
    AND EXISTS (SELECT FROM @schema@.message WHERE task_id = one.id) IS FALSE;

-- These two are for clients, and have transactions of their own. `is_sent` is NULL if no row has kept the task's message.
CREATE OR REPLACE PROCEDURE @schema@.retry_alone(_id text, _new_id uuid, INOUT is_sent boolean DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
    key text := @schema@.id_key(_id);
BEGIN
    CALL @schema@.next_transaction(true);
    is_sent := @schema@.retry(key, _new_id) IS NOT NULL;
    IF NOT is_sent THEN
        is_sent := (SELECT false FROM @schema@.result WHERE id = key AND facts IS NOT NULL AND envelope IS NULL);
    END IF;
    COMMIT;
END
$$;

CREATE OR REPLACE PROCEDURE @schema@.discard_failed_alone(_id text) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    PERFORM @schema@.discard_failed(_id);
    COMMIT;
END
$$;
