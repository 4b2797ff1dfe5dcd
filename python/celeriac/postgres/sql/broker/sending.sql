-- Clients send *batches*: a JSON list with the facts of each message, and all envelopes and bodies one after the other.
--
--   exchange, routing_key
--   envelope, body     their lengths
--   priority, order    the app's number, and the sender's priority_order
--   task_id            only a task has it, and the next two
--   due                in seconds since 1970
--   stamps             as for stamp_keys
--   is_result          it is the reply to a task
--   kind, bindings     what the sender declares of the exchange, but the database may not show yet: pairs of a queue and a key
--   once               only the first has it, and only for send_all: a negative number, which becomes the batch's receipt
--   write              it is no message, but a write to the result store (`results/writes.sql`)

-- The queues that get a message, or NULL if the exchange does not exist.
CREATE OR REPLACE FUNCTION @schema@.route(_exchange text, _routing_key text) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    words text := CASE _routing_key WHEN '' THEN '' ELSE '.' || _routing_key END;
BEGIN
    CASE (SELECT kind FROM @schema@.exchange WHERE name = _exchange)
    WHEN 'direct' THEN
        RETURN ARRAY(SELECT queue FROM @schema@.binding WHERE exchange = _exchange AND routing_key = _routing_key);
    WHEN 'fanout' THEN
        RETURN ARRAY(SELECT DISTINCT queue FROM @schema@.binding WHERE exchange = _exchange);
    WHEN 'topic' THEN
        RETURN ARRAY(
            SELECT queue FROM @schema@.binding WHERE exchange = _exchange AND routing_key = _routing_key
            UNION SELECT queue FROM @schema@.binding WHERE exchange = _exchange AND pattern IS NOT NULL AND words ~ pattern);
    ELSE
        RETURN NULL;
    END CASE;
END
$$;

-- Like route, for the facts of a message.
CREATE OR REPLACE FUNCTION @schema@.destinations(_facts jsonb) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    key text := _facts ->> 'routing_key';
    kind text := _facts ->> 'kind';
BEGIN
    IF _facts ->> 'exchange' = '' THEN
        -- As on Redis, a task or a result waits even for a queue that has yet to be declared.
        IF _facts ? 'task_id' OR _facts ? 'is_result' THEN
            RETURN ARRAY[key];
        END IF;
        RETURN ARRAY(SELECT name FROM @schema@.queue WHERE name = key);
    ELSIF kind IS NULL THEN
        RETURN @schema@.route(_facts ->> 'exchange', key);
    END IF;
    RETURN ARRAY(
        SELECT unnest(@schema@.route(_facts ->> 'exchange', key))
        UNION SELECT pair ->> 0 FROM jsonb_array_elements(_facts -> 'bindings') AS pair
        WHERE kind = 'fanout' OR pair ->> 1 = key
            OR kind = 'topic' AND CASE key WHEN '' THEN '' ELSE '.' || key END ~ @schema@.topic_pattern(pair ->> 1));
END
$$;

-- Stores a copy of a message in each of its queues, and returns them like route. It only inserts, and locks nothing.
--
-- If other data _commits_too, the row names its transaction for `limits/unique.sql`, since a claim replaces its xmin. No reader gets
-- that header.
CREATE OR REPLACE FUNCTION @schema@.enqueue(_facts jsonb, _envelope bytea, _body bytea, _commits_too boolean DEFAULT false) RETURNS text[]
LANGUAGE plpgsql AS $$
DECLARE
    targets text[] := @schema@.destinations(_facts);
    task text := @schema@.id_key(_facts ->> 'task_id');
    due timestamptz := to_timestamp((_facts -> 'due')::float8);
    stamp_keys text[];
    target text;
    known @schema@.queue;
BEGIN
    IF _facts ? 'stamps' THEN
        stamp_keys := @schema@.stamp_keys(_facts -> 'stamps');
    END IF;
    IF due IS NOT NULL THEN
        -- A worker discards it at once, while the revoke is still known. A broadcast waits in its workers, because their
        -- queues end with their connections.
        due := CASE WHEN due > clock_timestamp() AND NOT @schema@.is_revoked(task, stamp_keys)
            AND coalesce((SELECT kind FROM @schema@.exchange WHERE name = _facts ->> 'exchange'), _facts ->> 'kind', '') <> 'fanout'
            THEN due END;
    END IF;
    FOREACH target IN ARRAY coalesce(targets, '{}') LOOP
        SELECT * INTO known FROM @schema@.queue WHERE name = target;
        IF task IS NULL AND known.is_temporary IS NOT FALSE THEN
            INSERT INTO @schema@.transient_message (queue, expires_at, envelope, body) VALUES (
                target, clock_timestamp() + coalesce(known.message_ttl, greatest(known.expires, interval '1 day')), _envelope, _body);
        ELSE
            INSERT INTO @schema@.message (id, queue, priority, due_at, task_id, stamps, added_headers, envelope, body) OVERRIDING SYSTEM VALUE VALUES (
                @schema@.new_id(), target, @schema@.urgency(coalesce((_facts -> 'priority')::integer, 0), known.max_priority, _facts ->> 'order'),
                due, task, stamp_keys, CASE WHEN _commits_too THEN jsonb_build_object('celeriac_xid', pg_current_xact_id()) END, _envelope, _body);
        END IF;
    END LOOP;
    RETURN targets;
END
$$;

-- Stores a batch. It answers for each message with the number of its queues, or -1 if its exchange does not exist. `urgent` has
-- those of the `reached` queues whose workers are to be woken, and `results` the keys of the tasks with new states.
-- _run is as for write_state. It is empty in a caller's transaction, and NULL in one that has nothing but the batch.
CREATE OR REPLACE FUNCTION @schema@.apply_batch(
    _messages jsonb, _bytes bytea, _run jsonb, OUT copies integer[], OUT reached text[], OUT urgent text[], OUT results text[]
) LANGUAGE plpgsql AS $$
DECLARE
    facts jsonb;
    start integer := 1;
    middle integer;
    envelope bytea;
    body bytea;
    targets text[];
BEGIN
    copies := '{}';
    reached := '{}';
    urgent := '{}';
    results := '{}';
    FOR i IN 0 .. jsonb_array_length(_messages) - 1 LOOP
        facts := _messages -> i;
        middle := start + (facts -> 'envelope')::integer;
        envelope := substr(_bytes, start, middle - start);
        body := substr(_bytes, middle, (facts -> 'body')::integer);
        start := middle + octet_length(body);
        IF facts ? 'write' THEN
            copies := copies || 0;
            IF facts ? 'state' THEN
                results := results || @schema@.write_state(facts, envelope, body, _run);
            ELSE
                PERFORM @schema@.write(facts, envelope, body);
            END IF;
            CONTINUE;
        END IF;
        targets := @schema@.enqueue(facts, envelope, body, _run IS NOT NULL);
        copies := copies || coalesce(cardinality(targets), -1);
        IF NOT targets <@ reached THEN
            reached := reached || targets;
        END IF;
        -- Watchers poll for heartbeats. All listeners would pay for their notifications.
        IF facts ->> 'routing_key' <> 'worker.heartbeat' AND NOT targets <@ urgent THEN
            urgent := urgent || targets;
        END IF;
    END LOOP;
END
$$;

-- Sends a batch in a transaction of its own. `reached` has names as for a wakeup, so that a sender can wake its own consumers.
-- A batch with the fact "once" is stored whole or not at all, and its repetition stores nothing.
CREATE OR REPLACE PROCEDURE @schema@.send_all(
    _messages text, _bytes bytea, INOUT copies integer[] DEFAULT NULL, INOUT reached text[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    messages jsonb := _messages;
    once bigint := messages -> 0 -> 'once';
    sent record;
BEGIN
    CALL @schema@.sweep_if_due();
    CALL @schema@.next_transaction(true);
    IF once IS NOT NULL THEN
        -- This waits for an earlier attempt that is still under way.
        INSERT INTO @schema@.receipt VALUES (once, now() + interval '1 day', false) ON CONFLICT DO NOTHING;
        IF NOT FOUND THEN
            SELECT '{}', '{""}' INTO copies, reached;
            RETURN;
        END IF;
    END IF;
    -- Workers may be counting the first parts, and lock their chords before any other row.
    IF messages @> '[{"write": "chord"}]' THEN
        PERFORM FROM @schema@.chord WHERE id = ANY (ARRAY(
            SELECT @schema@.id_key(facts ->> 'id') FROM jsonb_array_elements(messages) AS facts WHERE facts ->> 'write' = 'chord'))
        ORDER BY id FOR UPDATE;
    END IF;
    sent := @schema@.apply_batch(messages, _bytes, NULL);
    IF once IS NOT NULL AND -1 = ANY (sent.copies) THEN
        RAISE invalid_parameter_value USING MESSAGE = format(
            'there is no exchange %s', messages -> array_position(sent.copies, -1) - 1 ->> 'exchange');
    END IF;
    copies := sent.copies;
    reached := @schema@.wakeup_names(sent.reached);
    CALL @schema@.commit_and_wake(@schema@.wakeup_names(sent.urgent));
END
$$;

-- Sends a batch in the caller's transaction, and answers with the "transaction" and its "queues". It stores nothing if an exchange
-- is "missing", or if one is "unseen": it has no queue for its message in a snapshot that may be too old to show it.
CREATE OR REPLACE FUNCTION @schema@.send_in(_messages text, _bytes bytea) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    messages jsonb := _messages;
    has_snapshot boolean := current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
    facts jsonb;
    targets text[];
    sent record;
BEGIN
    FOR facts IN SELECT one FROM jsonb_array_elements(messages) AS one WHERE one ->> 'exchange' <> '' AND NOT one ? 'write' LOOP
        targets := @schema@.destinations(facts);
        IF targets IS NULL OR has_snapshot AND cardinality(targets) = 0 THEN
            RETURN json_build_object(CASE WHEN has_snapshot THEN 'unseen' ELSE 'missing' END, facts ->> 'exchange');
        END IF;
    END LOOP;
    sent := @schema@.apply_batch(messages, _bytes, '{}');
    RETURN json_build_object('transaction', pg_current_xact_id()::text, 'queues', sent.reached);
END
$$;
