-- What clients and workers do to the result store, in short forms for `results.rs`.

CREATE FUNCTION utf8(text) RETURNS bytea LANGUAGE sql AS $$ SELECT convert_to($1, 'UTF8') $$;

-- One message or write, as a batch.
CREATE FUNCTION put(facts jsonb, envelope bytea DEFAULT '', body bytea DEFAULT '') RETURNS void LANGUAGE sql AS $$
    SELECT FROM celeriac.apply_batch(
        jsonb_build_array(facts || jsonb_build_object('envelope', length(envelope), 'body', length(body))), envelope || body, NULL)
$$;

CREATE FUNCTION address(id text) RETURNS jsonb LANGUAGE sql AS $$
    SELECT jsonb_build_object('exchange', '', 'routing_key', 'q', 'task_id', id)
$$;

CREATE FUNCTION envelope(id text) RETURNS bytea LANGUAGE sql AS $$
    SELECT utf8(format('{"body": "", "headers": {"task": "add", "id": "%s"}, "properties": {}}', id))
$$;

CREATE FUNCTION send(id text, facts jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$ SELECT put(address(id) || facts, envelope(id)) $$;

CREATE FUNCTION later() RETURNS jsonb LANGUAGE sql AS $$ SELECT jsonb_build_object('due', date_part('epoch', now()) + 1e6) $$;

CREATE FUNCTION store(
    id text, state text, expires integer DEFAULT 3600, details bytea DEFAULT '{"task": "add"}', meta bytea DEFAULT '{"result": 3}'
) RETURNS void LANGUAGE sql AS $$
    SELECT put(jsonb_build_object('write', 'state', 'id', id, 'state', state, 'queue', 'q', 'expires', expires), details, meta)
$$;

CREATE FUNCTION fail(id text, envelope bytea DEFAULT NULL, facts jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$
    SELECT store(id, 'FAILURE', 3600, '{"task": "add", "worker": "w@h", "error": "KeyError(1)"}', '{"traceback": "lines"}');
    SELECT put(address(id) || facts || jsonb_build_object('write', 'failed', 'id', id), coalesce(envelope, envelope(id)), utf8(id))
$$;

-- The process "alive" has an owner.
INSERT INTO celeriac.owner (id, renewed_at, lapses_after, lost_after, listens, process) VALUES (7, now(), '1 day', '1 day', false, 'alive');

CREATE FUNCTION hold(id text) RETURNS void LANGUAGE sql AS $$
    SELECT send(id);
    UPDATE celeriac.message SET owner = 7 WHERE task_id = $1
$$;

CREATE FUNCTION start(id text, process text, is_early boolean, age integer DEFAULT 1) RETURNS void LANGUAGE sql AS $$
    SELECT put(
        jsonb_build_object(
            'write', 'start', 'id', id, 'run', celeriac.new_id(), 'age', age, 'is_early', is_early, 'queue', 'q', 'process', process),
        '{"task": "add", "worker": "w@h"}')
$$;

CREATE FUNCTION limit_task(id text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO celeriac.limit_entry (id, task_id, source, lane, place, rate, until_started, since, age, bytes)
    VALUES (id, id, '["q","add"]', '', 1, '', false, 0, 0, 0)
$$;

CREATE FUNCTION part(chord text, id text) RETURNS void LANGUAGE sql AS $$
    SELECT put(jsonb_build_object('write', 'chord', 'id', chord, 'size', 2));
    SELECT put(jsonb_build_object('write', 'part', 'id', id, 'chord', chord), '', '{}')
$$;

CREATE FUNCTION measured(statement text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    plan jsonb;
BEGIN
    -- The first run also reads the catalog.
    EXECUTE statement;
    EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) ' || statement INTO plan;
    RETURN plan #> '{0, Plan}';
END
$$;

-- The pages that a statement reads, which unlike its time do not depend on the machine.
CREATE FUNCTION pages(statement text) RETURNS bigint LANGUAGE sql AS $$
    SELECT (plan -> 'Shared Hit Blocks')::bigint + (plan -> 'Shared Read Blocks')::bigint FROM measured(statement) AS plan
$$;
