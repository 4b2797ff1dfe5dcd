-- The queues that get a message, or NULL if the exchange does not exist.
CREATE FUNCTION @schema@.route(_exchange text, _routing_key text) RETURNS text[] LANGUAGE plpgsql AS $$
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

-- Stores a copy of a message in each of its queues, and returns them like route. It only inserts, and locks nothing.
--
-- Only a task has a _task_id, which is empty if no text can hold it. _stamps is a JSON list of keys as in revocation, and
-- _due is in seconds since 1970.
CREATE FUNCTION @schema@.send(
    _exchange text, _routing_key text, _envelope bytea, _body bytea, _priority integer, _task_id text, _stamps text, _due float8
) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    due timestamptz := CASE WHEN _due > extract(epoch FROM moment) THEN to_timestamp(_due) END;
    stamp_keys text[];
    targets text[];
BEGIN
    IF _exchange <> '' THEN
        targets := @schema@.route(_exchange, _routing_key);
    -- As on Redis, a task waits even for a queue that has yet to be declared.
    ELSIF _task_id IS NOT NULL THEN
        targets := ARRAY[_routing_key];
    ELSE
        targets := ARRAY(SELECT name FROM @schema@.queue WHERE name = _routing_key);
    END IF;
    IF coalesce(cardinality(targets), 0) = 0 THEN
        RETURN targets;
    END IF;

    IF _task_id IS NULL THEN
        INSERT INTO @schema@.transient_message (queue, expires_at, envelope, body)
        SELECT name, moment + coalesce(message_ttl, greatest(expires, interval '1 day')), _envelope, _body
        FROM @schema@.queue WHERE name = ANY (targets) AND is_temporary;
        INSERT INTO @schema@.message (queue, priority, envelope, body)
        SELECT name, least(greatest(_priority, 0), max_priority), _envelope, _body
        FROM @schema@.queue WHERE name = ANY (targets) AND NOT is_temporary;
        RETURN targets;
    END IF;
    IF _stamps IS NOT NULL THEN
        stamp_keys := ARRAY(SELECT jsonb_array_elements_text(_stamps::jsonb));
    END IF;
    IF due IS NOT NULL THEN
        -- A worker discards it at once, while the revoke is still known. A broadcast waits in its workers, because their
        -- queues end with their connections.
        due := CASE WHEN NOT @schema@.is_revoked(_task_id, stamp_keys)
            AND NOT EXISTS (SELECT FROM @schema@.exchange WHERE name = _exchange AND kind = 'fanout') THEN due END;
    END IF;
    INSERT INTO @schema@.message (queue, priority, due_at, task_id, stamps, envelope, body)
    SELECT target,
        CASE WHEN _priority > 0 THEN least(_priority, coalesce((SELECT max_priority FROM @schema@.queue WHERE name = target), 0)) ELSE 0 END,
        due, _task_id, stamp_keys, _envelope, _body
    FROM unnest(targets) AS target;
    RETURN targets;
END
$$;

-- Sends messages in one transaction. It answers for each with the number of its queues, or -1 if its exchange does not
-- exist, and with the names as for a wakeup, so that a sender can wake its own consumers.
CREATE PROCEDURE @schema@.publish(
    _exchanges text[], _routing_keys text[], _envelopes bytea[], _bodies bytea[], _priorities integer[], _task_ids text[],
    _stamps text[], _dues float8[], INOUT copies integer[] DEFAULT NULL, INOUT reached text[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    targets text[];
    urgent text[] := '{}';
BEGIN
    CALL @schema@.sweep_if_due();
    CALL @schema@.next_transaction(true);
    copies := '{}';
    reached := '{}';
    FOR i IN 1 .. cardinality(_exchanges) LOOP
        targets := @schema@.send(
            _exchanges[i], _routing_keys[i], _envelopes[i], _bodies[i], _priorities[i], _task_ids[i], _stamps[i], _dues[i]);
        copies := copies || coalesce(cardinality(targets), -1);
        IF NOT targets <@ reached THEN
            reached := reached || targets;
        END IF;
        -- Watchers poll for heartbeats. All listeners would pay for their notifications.
        IF _routing_keys[i] <> 'worker.heartbeat' AND NOT targets <@ urgent THEN
            urgent := urgent || targets;
        END IF;
    END LOOP;
    reached := @schema@.wakeup_names(reached);
    CALL @schema@.commit_and_wake(@schema@.wakeup_names(urgent));
END
$$;
