-- The view `task` tells what has become of each task. The manual describes its columns.

-- Turns Python's NaN and Infinity into texts, with a mark inside each quote. The JSON must have no escaped quotes.
CREATE OR REPLACE FUNCTION @schema@.quote_nan(_json text, _mark text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT replace(
        regexp_replace(_json, '("[^"]*")|(NaN|-?Infinity)', E'\\1"' || _mark || E'\\2' || _mark || '"', 'g'), '"' || _mark || _mark || '"', '')
$$;

-- One odd value must not hide a whole task. So a null character becomes U+001A, as in ids, and NaN a text. Half a surrogate pair
-- stays an escape, and so does all beyond ASCII if the database's encoding lacks a character.
CREATE OR REPLACE FUNCTION @schema@.mended_json(_bytes bytea) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    plain text;
BEGIN
    FOR attempt IN 1 .. 2 LOOP
        BEGIN
            plain := CASE attempt WHEN 1 THEN convert_from(_bytes, 'UTF8')
                ELSE replace(replace(replace(encode(_bytes, 'escape'), E'\\\\', chr(1)), E'\\', E'\\\\'), chr(1), E'\\') END;
            plain := replace(replace(replace(plain, E'\\\\', E'\\u005c'), E'\\"', E'\\u0022'), E'\\u0000', E'\\u001a');
            plain := regexp_replace(
                plain,
                CASE attempt WHEN 1 THEN E'(\\\\ud[89ab]..\\\\ud[c-f]..)|(\\\\ud[89a-f]..)' ELSE E'(\\\\u00[0-7].)|(\\\\u....)' END,
                E'\\1' || chr(1) || E'\\2' || chr(2), 'gi');
            plain := replace(replace(replace(plain, chr(1) || E'\\', E'\\u005c'), chr(1), ''), chr(2), '');
            RETURN replace(@schema@.quote_nan(plain, chr(1)), chr(1), '')::jsonb;
        EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
            NULL;
        END;
    END LOOP;
    RETURN NULL;
END
$$;

-- It is NULL for another format.
CREATE OR REPLACE FUNCTION @schema@.json_of(_bytes bytea) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN CASE WHEN substr(_bytes, 1, 1) = '{' THEN convert_from(_bytes, 'UTF8')::jsonb END;
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN @schema@.mended_json(_bytes);
END
$$;

-- The source of an entry of the limit store is a JSON list that begins with its queue and its task's name.
CREATE OR REPLACE FUNCTION @schema@.part_of_source(_source text, _index integer) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT @schema@.json_of(convert_to('{"parts": ' || _source || '}', 'UTF8')) -> 'parts' ->> _index
$$;

-- The runs that no outcome has followed. That of a late task counts only while its worker lives, because its message returns.
CREATE OR REPLACE VIEW @schema@.open_run AS
SELECT * FROM (SELECT *, process IN (SELECT process FROM @schema@.owner WHERE process IS NOT NULL) AS is_alive FROM @schema@.run) AS run
WHERE (is_alive OR is_early) AND NOT EXISTS (
    SELECT FROM @schema@.result WHERE id = run.task_id AND stored_at >= run.started_at AND (@schema@.is_final(state) OR state = 'RETRY'));

-- The tasks in the queues and in the limit store. One that a worker still holds after its outcome is left out, and so is the copy
-- that celeriac keeps of a failure.
CREATE OR REPLACE VIEW @schema@.open_call AS
SELECT task_id, queue, @schema@.time_of(id) AS sent_at, due_at, stamps, envelope, owner IS NOT NULL AS is_held, NULL AS name
FROM @schema@.message AS message
WHERE task_id IS NOT NULL AND queue <> 'celeriac.failed' AND (owner IS NULL OR NOT EXISTS (
    SELECT FROM @schema@.result WHERE id = message.task_id AND @schema@.is_final(state) AND @schema@.id_at(stored_at) > message.id))
UNION ALL
SELECT task_id, @schema@.part_of_source(source, 0), NULL, NULL, NULL, NULL, permit IS NOT NULL, @schema@.part_of_source(source, 1)
FROM @schema@.limit_entry AS entry
WHERE permit IS NULL OR NOT EXISTS (SELECT FROM @schema@.result WHERE id = entry.task_id AND @schema@.is_final(state));

-- A task has one row: that of its latest run, or else of its latest call, or else of its result. A lost run yields to a call.
-- It avoids NOT EXISTS: the planner expects few rows from any filter here, and would compare each of them with each message.
CREATE OR REPLACE VIEW @schema@.task AS
SELECT task.id, coalesce(details ->> 'task', task.name) AS name, task.queue, status, coalesce(state, 'PENDING') AS state,
    details -> 'args' AS args, details -> 'kwargs' AS kwargs, details ->> 'argsrepr' AS argsrepr, details ->> 'kwargsrepr' AS kwargsrepr,
    task.sent_at, due_at, task.started_at, ended_at,
    CASE WHEN details ->> 'retries' ~ '^[0-9]{1,9}$' THEN (details ->> 'retries')::integer END AS retries,
    details ->> 'worker' AS worker,
    CASE WHEN state NOT IN ('FAILURE', 'REVOKED', 'RETRY') THEN meta -> 'result' END AS result,
    CASE WHEN state IN ('FAILURE', 'REVOKED', 'RETRY') THEN @schema@.json_of(stored) ->> 'error' END AS error,
    meta ->> 'traceback' AS traceback,
    details ->> 'parent_id' AS parent_id, details ->> 'root_id' AS root_id, details ->> 'group' AS group_id,
    can_retry, retried_as
FROM (
    SELECT task_id AS id, CASE WHEN is_alive THEN 'running' ELSE 'lost' END AS status, run.queue, run.sent_at, NULL::timestamptz AS due_at,
        run.started_at, NULL::timestamptz AS ended_at, run.details AS source, '{}'::text[] AS path, state, result.details AS stored,
        meta AS encoded, false AS can_retry, NULL AS retried_as, NULL AS name
    FROM (SELECT DISTINCT ON (task_id) * FROM @schema@.open_run ORDER BY task_id, is_alive DESC NULLS LAST, started_at DESC) AS run
    LEFT JOIN @schema@.result ON result.id = task_id
    WHERE is_alive OR EXISTS (SELECT FROM @schema@.open_call AS call WHERE call.task_id = run.task_id) IS FALSE
UNION ALL
    -- The function is_revoked would need a reader's own permission on that table. Celery's worker writes no run, only states.
    SELECT task_id,
        CASE WHEN is_held AND state <> 'RETRY' AND NOT @schema@.is_final(state) THEN 'running'
            WHEN EXISTS (SELECT FROM @schema@.revocation WHERE key = ANY (stamps || task_id) AND expires_at - now() > interval '0') THEN 'revoked'
            WHEN due_at > now() THEN 'scheduled' ELSE 'waiting' END,
        coalesce(call.queue, result.queue), coalesce(call.sent_at, result.sent_at), due_at, NULL, NULL, coalesce(call.envelope, details),
        CASE WHEN call.envelope IS NULL THEN '{}' ELSE '{headers}'::text[] END, state, details, meta, false, NULL, call.name
    FROM (SELECT DISTINCT ON (task_id) * FROM @schema@.open_call ORDER BY task_id, sent_at DESC NULLS LAST) AS call
    LEFT JOIN @schema@.result ON result.id = task_id
    WHERE EXISTS (SELECT FROM @schema@.open_run AS run WHERE run.task_id = call.task_id AND is_alive) IS FALSE
UNION ALL
    SELECT id,
        CASE state WHEN 'SUCCESS' THEN 'succeeded' WHEN 'FAILURE' THEN 'failed' WHEN 'REVOKED' THEN 'revoked' WHEN 'RETRY' THEN 'scheduled'
            ELSE CASE WHEN state IS NOT NULL THEN 'running'
                WHEN (SELECT expires_at FROM @schema@.revocation WHERE key = one.id) > now() THEN 'revoked' ELSE 'waiting' END END,
        queue, sent_at, NULL, started_at, CASE WHEN @schema@.is_final(state) THEN stored_at END, details, '{}', state, details, meta,
        envelope IS NOT NULL AND NOT EXISTS (SELECT FROM @schema@.message WHERE task_id = one.id AND queue <> 'celeriac.failed'),
        facts ->> 'retried_as', NULL
    FROM @schema@.result AS one
    LEFT JOIN LATERAL (
        SELECT true FROM @schema@.open_run WHERE task_id = one.id UNION ALL SELECT true FROM @schema@.open_call WHERE task_id = one.id LIMIT 1
    ) AS other (is_open) ON true
    WHERE @schema@.task_of(id) = id AND (expires_at <= now()) IS NOT TRUE AND is_open IS NULL
) AS task,
-- The offset keeps each text from being parsed once for each column.
LATERAL (SELECT @schema@.json_of(source) #> path AS details, @schema@.json_of(encoded) AS meta OFFSET 0) AS parsed;

-- The row of one task, by a plan that does not rely on statistics.
CREATE OR REPLACE FUNCTION @schema@.find_task(_id text) RETURNS SETOF @schema@.task
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    key text := @schema@.id_key(_id);
BEGIN
    RETURN QUERY SELECT * FROM @schema@.task WHERE id = key;
END
$$;

-- The status of a task, or NULL if it is unknown.
CREATE OR REPLACE FUNCTION @schema@.status_of(_id text) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    key text := @schema@.id_key(_id);
BEGIN
    RETURN (SELECT status FROM @schema@.task WHERE id = key LIMIT 1);
END
$$;
