-- The *end* of a task is a batch with all that it leaves behind: its result, its next steps and its count in a chord. A poll commits
-- it whole or not at all. Ends come as a JSON list, with the bytes of their batches one after the other.
--
--   writes, bytes      the facts of its batch, and the length of that
--   id, queue, age     of its *run*: the task's id and queue, and the seconds since its start
--   message            the id that its message has had, if that came from a queue
--   is_held            the owner must still hold that message. An early task has none any more.
--   entry, permit      the limit store has that message, and the permit stands for the owner (`limits/messages.sql`)
--   acknowledges       the commit deletes it
--   is_in_doubt        an earlier attempt has had no answer
--   has_failed
--   may_be_spoiled     the task has met an outage, and runs again if its message is still there
--   after_failover     the message may be missing because the server has lost it
--   receipt            the same number for each run of the message
--
-- An end that sends messages without deleting its own leaves a *receipt*. That keeps a second end of the message from sending them
-- again, after a lost answer or a redelivery. The receipt of a failure only stops another failure, since an app can requeue that.

-- Why an end cannot be applied. If it is NULL, the end has left its receipt, and the caller applies it.
--
--   unowned            its message is another worker's or gone, or has to return to its queue
--   repeated           its message has had its end, by an earlier attempt or an earlier run
--   completes CHORD    it has the last part of a chord. The worker adds the body and the write chord_done, and comes again.
CREATE OR REPLACE FUNCTION @schema@.obstacle(_owner bigint, _end jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    is_mine boolean;
    has_receipt boolean;
    chord text;
BEGIN
    -- First, so that the next snapshot has the receipt of an end that had the lock before.
    IF _end ? 'permit' THEN
        is_mine := @schema@.limit_pin(_end ->> 'entry', _end ->> 'permit');
    END IF;
    SELECT
        CASE WHEN _end ? 'permit' THEN is_mine
            ELSE (SELECT owner IS NOT DISTINCT FROM _owner FROM @schema@.message WHERE id = (_end -> 'message')::bigint) END,
        (SELECT has_failed <= (_end ? 'has_failed') FROM @schema@.receipt WHERE id = (_end -> 'receipt')::bigint)
    INTO is_mine, has_receipt;
    IF _end ? 'is_held' AND is_mine IS NULL AND NOT _end ? 'after_failover' THEN
        RETURN CASE WHEN _end ?& '{acknowledges, is_in_doubt}' THEN 'repeated' ELSE 'unowned' END;
    ELSIF _end ? 'is_held' AND (NOT is_mine OR is_mine AND _end ? 'may_be_spoiled' AND has_receipt IS NOT TRUE) THEN
        RETURN 'unowned';
    ELSIF has_receipt THEN
        RETURN 'repeated';
    ELSIF _end -> 'writes' @> '[{"write": "part"}]' THEN
        FOREACH chord IN ARRAY @schema@.completed_chords(_end -> 'writes') LOOP
            IF NOT _end -> 'writes' @> jsonb_build_array(jsonb_build_object('write', 'chord_done', 'id', chord)) THEN
                RETURN 'completes ' || chord;
            END IF;
        END LOOP;
        -- Another run of the part has sent the body since the worker was told to.
        IF _end -> 'writes' @> '[{"write": "chord_done"}]' AND EXISTS (
            SELECT FROM jsonb_array_elements(_end -> 'writes') AS facts WHERE facts ->> 'write' = 'chord_done'
                AND (SELECT is_done FROM @schema@.chord AS one WHERE one.id = @schema@.id_key(facts ->> 'id'))
        ) THEN
            RETURN 'repeated';
        END IF;
    END IF;
    IF (NOT _end ? 'acknowledges' OR _end ? 'after_failover') AND _end @? '$.writes[*] ? (!exists(@.write))' THEN
        -- This waits for an earlier attempt that is still under way. The sweep keeps the receipt of a row for as long as that exists.
        INSERT INTO @schema@.receipt AS old VALUES (
            (_end -> 'receipt')::bigint, now() + CASE WHEN _end ? 'permit' THEN interval '1 day' ELSE interval '10 min' END, _end ? 'has_failed')
        ON CONFLICT (id) DO UPDATE SET has_failed = false WHERE old.has_failed > excluded.has_failed;
        RETURN CASE WHEN NOT FOUND THEN 'repeated' END;
    END IF;
    RETURN NULL;
END
$$;

-- Applies each end that has no obstacle. The caller holds the owner's lock, so nobody takes its messages meanwhile. It gets the
-- queues whose workers are to be woken, the number of messages that are sent, and the keys of the tasks with new states.
CREATE OR REPLACE FUNCTION @schema@.apply_ends(
    _owner bigint, _ends jsonb, _bytes bytea, OUT obstacles text[], OUT urgent text[], OUT sent integer, OUT results text[]
) LANGUAGE plpgsql AS $$
DECLARE
    one jsonb;
    facts jsonb;
    start integer := 1;
    may_complete boolean := false;
    acknowledged bigint[];
    obstacle text;
    applied record;
BEGIN
    obstacles := '{}';
    urgent := '{}';
    sent := 0;
    results := '{}';
    IF _ends @> '[{"writes": [{"write": "part"}]}]' THEN
        may_complete := @schema@.lock_chords(jsonb_path_query_array(_ends, '$[*].writes[*]'));
    END IF;
    -- Most ends can have no other obstacle than the loss of their message, so one statement checks and acknowledges them all.
    -- Only a message that has returned to its queue can have a receipt from another run.
    WITH deleted AS (
        DELETE FROM @schema@.message WHERE owner IS NOT DISTINCT FROM _owner AND NOT is_redelivered AND id = ANY (translate(
            jsonb_path_query_array(_ends, '$[*] ? (@.acknowledges == true
                && !(exists(@.permit) || exists(@.may_be_spoiled) || exists(@.after_failover) || $near == true && exists(@.writes[*].chord))
            ).message', jsonb_build_object('near', may_complete))::text,
            '[]', '{}')::bigint[])
        RETURNING id
    )
    SELECT array_agg(id) INTO acknowledged FROM deleted;
    FOR i IN 0 .. jsonb_array_length(_ends) - 1 LOOP
        one := _ends -> i;
        -- The starts and stops of runs come as an end without a receipt.
        IF (one -> 'message')::bigint = ANY (acknowledged) OR NOT one ? 'receipt' THEN
            obstacle := NULL;
        ELSE
            obstacle := @schema@.obstacle(_owner, one);
            IF one ? 'acknowledges' AND coalesce(obstacle, 'repeated') = 'repeated' THEN
                IF one ? 'permit' THEN
                    PERFORM @schema@.limit_delete_message(one ->> 'entry');
                ELSE
                    DELETE FROM @schema@.message WHERE id = (one -> 'message')::bigint AND owner IS NOT DISTINCT FROM _owner;
                END IF;
            END IF;
        END IF;
        obstacles := obstacles || obstacle;
        IF obstacle IS NULL AND jsonb_array_length(one -> 'writes') = 1 AND one -> 'writes' -> 0 ? 'state' THEN
            -- Most ends are only a result, for which this saves a fifth of the time.
            facts := one -> 'writes' -> 0;
            results := results || @schema@.write_state(
                facts, substr(_bytes, start, (facts -> 'envelope')::integer),
                substr(_bytes, start + (facts -> 'envelope')::integer, (facts -> 'body')::integer), one);
        ELSIF obstacle IS NULL THEN
            applied := @schema@.apply_batch(one -> 'writes', substr(_bytes, start, (one -> 'bytes')::integer), one);
            -- As in Celery, an errback that cannot be sent leaves its task failed.
            IF -1 = ANY (applied.copies) AND NOT one ? 'has_failed' THEN
                RAISE invalid_parameter_value USING MESSAGE = format(
                    'there is no exchange %s', one -> 'writes' -> array_position(applied.copies, -1) - 1 ->> 'exchange');
            END IF;
            results := results || applied.results;
            IF cardinality(applied.urgent) > 0 THEN
                urgent := CASE WHEN applied.urgent <@ urgent THEN urgent ELSE urgent || applied.urgent END;
                sent := sent + cardinality(array_remove(applied.copies, 0));
            END IF;
        END IF;
        start := start + (one -> 'bytes')::integer;
    END LOOP;
END
$$;

-- Commits ends that hold no message, for a worker that has no owner.
CREATE OR REPLACE PROCEDURE @schema@.commit_ends(_ends text, _bytes bytea, INOUT obstacles text[] DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
    ended record;
BEGIN
    CALL @schema@.next_transaction(true);
    ended := @schema@.apply_ends(NULL, _ends::jsonb, _bytes);
    obstacles := ended.obstacles;
    CALL @schema@.commit_and_wake_all(@schema@.wakeup_names(ended.urgent), ended.results);
END
$$;
