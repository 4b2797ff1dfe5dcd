-- Counts the messages that could be delivered now, up to _most, and the consumers. There is no row if the queue does not exist.
CREATE FUNCTION @schema@.queue_load(_queue text, _most integer) RETURNS TABLE (messages bigint, consumers bigint)
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    SELECT count(*) INTO messages FROM (
        SELECT FROM @schema@.message WHERE queue = _queue AND owner IS NULL AND due_at IS NULL
        UNION ALL SELECT FROM @schema@.message WHERE queue = _queue AND due_at <= now()
        UNION ALL SELECT FROM @schema@.transient_message WHERE queue = _queue AND expires_at - now() > interval '0'
        LIMIT _most
    ) AS counted;
    SELECT count(*) INTO consumers FROM @schema@.consumer WHERE queue = _queue;
    IF messages > 0 OR EXISTS (SELECT FROM @schema@.queue WHERE name = _queue) THEN
        RETURN NEXT;
    END IF;
END
$$;

-- Counts the messages that wait for their countdowns, up to _most.
CREATE FUNCTION @schema@.count_countdowns(_queue text, _most integer) RETURNS bigint
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
    SELECT count(*) FROM (SELECT FROM @schema@.message WHERE queue = _queue AND due_at > now() LIMIT _most) AS counted
$$;

-- Whether a task waits for its countdown, or for a worker that finds it due.
CREATE FUNCTION @schema@.has_countdown(_task_id text) RETURNS boolean LANGUAGE sql SET enable_seqscan = off SET jit = off AS $$
    SELECT EXISTS (SELECT FROM @schema@.message WHERE task_id = _task_id AND due_at IS NOT NULL)
$$;

-- The next messages or the next countdowns of a queue: at most _most, and about 8 MB.
CREATE FUNCTION @schema@.browse(_queue text, _countdowns boolean, _most integer) RETURNS TABLE (envelope bytea, body bytea)
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
    SELECT envelope, body FROM (
        SELECT *, sum(octet_length(envelope) + octet_length(body)) OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier
        FROM (
            (SELECT envelope, body FROM @schema@.message WHERE _countdowns AND queue = _queue AND due_at > now()
                ORDER BY due_at LIMIT _most)
            UNION ALL (SELECT envelope, body FROM @schema@.message WHERE NOT _countdowns AND queue = _queue AND due_at <= now()
                ORDER BY due_at LIMIT _most)
            UNION ALL (SELECT envelope, body FROM @schema@.message
                WHERE NOT _countdowns AND queue = _queue AND owner IS NULL AND due_at IS NULL ORDER BY priority DESC, id LIMIT _most)
            LIMIT _most
        ) AS next
    ) AS sized WHERE coalesce(earlier, 0) < 8e6
$$;

-- Deletes messages that nobody holds, also countdowns. It answers with their number, or NULL if the queue does not exist.
-- It stops at 10,000, so that no time limit of statements is reached, and the caller repeats it then.
CREATE PROCEDURE @schema@.purge(_queue text, INOUT deleted integer DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    deleted := @schema@.delete_some_messages(_queue, true);
    IF deleted = 0 AND NOT EXISTS (SELECT FROM @schema@.queue WHERE name = _queue) THEN
        deleted := NULL;
    END IF;
    COMMIT;
END
$$;
