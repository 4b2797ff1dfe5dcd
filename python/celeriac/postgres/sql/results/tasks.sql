-- The view `task` tells what has become of each task. The manual describes its columns.

-- It is NULL for another format, and for JSON that jsonb cannot hold. A null character becomes U+001A, as in ids.
CREATE OR REPLACE FUNCTION @schema@.json_of(_bytes bytea) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    IF substr(_bytes, 1, 1) <> '{' THEN
        RETURN NULL;
    END IF;
    RETURN replace(replace(convert_from(_bytes, 'UTF8'), E'\\\\', E'\\u005c'), E'\\u0000', E'\\u001a')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END
$$;

-- The runs that no outcome has followed. That of a late task counts only while its worker lives, because its message returns.
CREATE OR REPLACE VIEW @schema@.open_run AS
SELECT * FROM (SELECT *, process IN (SELECT process FROM @schema@.owner WHERE process IS NOT NULL) AS is_alive FROM @schema@.run) AS run
WHERE (is_alive OR is_early) AND NOT EXISTS (
    SELECT FROM @schema@.result WHERE id = run.task_id AND stored_at >= run.started_at AND (@schema@.is_final(state) OR state = 'RETRY'));

-- The tasks in the queues and in the limit store. One that a worker still holds after its outcome is left out, and so is the copy
-- that celeriac keeps of a failure.
CREATE OR REPLACE VIEW @schema@.open_call AS
SELECT task_id, queue, @schema@.time_of(id) AS sent_at, due_at, stamps, envelope FROM @schema@.message AS message
WHERE task_id IS NOT NULL AND queue <> 'celeriac.failed' AND (owner IS NULL OR NOT EXISTS (
    SELECT FROM @schema@.result WHERE id = message.task_id AND @schema@.is_final(state) AND @schema@.id_at(stored_at) > message.id))
UNION ALL
SELECT task_id, NULL, NULL, NULL, NULL, NULL FROM @schema@.limit_entry AS entry
WHERE permit IS NULL OR NOT EXISTS (SELECT FROM @schema@.result WHERE id = entry.task_id AND @schema@.is_final(state));

CREATE OR REPLACE VIEW @schema@.task AS
SELECT task.id, details ->> 'task' AS name, task.queue, status, coalesce(state, 'PENDING') AS state,
    details -> 'args' AS args, details -> 'kwargs' AS kwargs, details ->> 'argsrepr' AS argsrepr, details ->> 'kwargsrepr' AS kwargsrepr,
    task.sent_at, due_at, task.started_at, ended_at,
    CASE WHEN details ->> 'retries' ~ '^[0-9]{1,9}$' THEN (details ->> 'retries')::integer END AS retries,
    details ->> 'worker' AS worker,
    CASE WHEN state NOT IN ('FAILURE', 'REVOKED', 'RETRY') THEN meta -> 'result' END AS result,
    CASE WHEN state IN ('FAILURE', 'REVOKED', 'RETRY') THEN @schema@.json_of(stored) ->> 'error' END AS error,
    meta ->> 'traceback' AS traceback,
    details ->> 'parent_id' AS parent_id, details ->> 'root_id' AS root_id, details ->> 'group' AS group_id
FROM (
    SELECT task_id AS id, CASE WHEN is_alive THEN 'running' ELSE 'lost' END AS status, run.queue, run.sent_at, NULL::timestamptz AS due_at,
        run.started_at, NULL::timestamptz AS ended_at, run.details AS source, '{}'::text[] AS path, state, result.details AS stored,
        meta AS encoded
    FROM @schema@.open_run AS run LEFT JOIN @schema@.result ON result.id = task_id
UNION ALL
    -- The function is_revoked would need a reader's own permission on that table.
    SELECT task_id,
        CASE WHEN EXISTS (SELECT FROM @schema@.revocation WHERE key = ANY (stamps || task_id) AND expires_at - now() > interval '0') THEN 'revoked'
            WHEN due_at > now() THEN 'scheduled' ELSE 'waiting' END,
        call.queue, call.sent_at, due_at, NULL, NULL, call.envelope, '{headers}', state, details, meta
    FROM @schema@.open_call AS call LEFT JOIN @schema@.result ON result.id = task_id
    WHERE NOT EXISTS (SELECT FROM @schema@.open_run AS run WHERE run.task_id = call.task_id)
UNION ALL
    SELECT id,
        CASE state WHEN 'SUCCESS' THEN 'succeeded' WHEN 'FAILURE' THEN 'failed' WHEN 'REVOKED' THEN 'revoked' WHEN 'RETRY' THEN 'scheduled'
            ELSE CASE WHEN state IS NOT NULL THEN 'running'
                WHEN (SELECT expires_at FROM @schema@.revocation WHERE key = one.id) > now() THEN 'revoked' ELSE 'waiting' END END,
        queue, sent_at, NULL, started_at, CASE WHEN @schema@.is_final(state) THEN stored_at END, details, '{}', state, details, meta
    FROM @schema@.result AS one
    WHERE @schema@.task_of(id) = id AND (expires_at <= now()) IS NOT TRUE
        AND NOT EXISTS (SELECT FROM @schema@.open_run WHERE task_id = one.id)
        AND NOT EXISTS (SELECT FROM @schema@.open_call WHERE task_id = one.id)
) AS task,
-- The offset keeps each text from being parsed once for each column.
LATERAL (SELECT @schema@.json_of(source) #> path AS details, @schema@.json_of(encoded) AS meta OFFSET 0) AS parsed;

-- The status of a task, or NULL if it is unknown.
CREATE OR REPLACE FUNCTION @schema@.status_of(_id text) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    key text := @schema@.id_key(_id);
BEGIN
    RETURN (SELECT status FROM @schema@.task WHERE id = key LIMIT 1);
END
$$;
