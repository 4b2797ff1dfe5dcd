-- Polling alone is right, and a notification only ends a pause early. Each one wakes the server's process of every listener,
-- so their pace depends on the number of listeners, of which there are at most 100.
--
-- The channel has the name of the schema. The payload is the pause in milliseconds, a space, and the queue; an empty name
-- stands for all. No further notification comes for that queue during the pause, so a listener polls again after it.

-- The names for which these queues are woken.
CREATE FUNCTION @schema@.wakeup_names(_queues text[]) RETURNS text[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF cardinality(_queues) > 1 THEN
        _queues := ARRAY(SELECT DISTINCT unnest(_queues));
    END IF;
    RETURN CASE WHEN cardinality(_queues) > 8 THEN '{""}' ELSE _queues END;
END
$$;

CREATE FUNCTION @schema@.notify(_names text[]) RETURNS void LANGUAGE plpgsql SET lock_timeout = '10ms' AS $$
DECLARE
    woken text;
    pause interval;
    moment timestamptz;
BEGIN
    SELECT wakeup_pause, clock_timestamp() INTO STRICT pause, moment FROM @schema@.sweep WHERE id;
    FOREACH woken IN ARRAY _names LOOP
        CONTINUE WHEN EXISTS (SELECT FROM @schema@.wakeup WHERE queue = woken AND sent_at BETWEEN moment - pause AND moment + pause);
        -- A full queue of notifications would fail the commit.
        EXIT WHEN pg_notification_queue_usage() > 0.5;
        INSERT INTO @schema@.wakeup VALUES (woken, moment) ON CONFLICT DO NOTHING;
        PERFORM pg_notify(btrim('@schema@', '"'), ceil(extract(epoch FROM pause) * 1000) || ' ' || woken);
    END LOOP;
-- The messages are committed. After an error the caller would send them again, and a poll finds them in any case.
EXCEPTION WHEN OTHERS OR query_canceled THEN
    NULL;
END
$$;

-- Commits, and then notifies. Within one transaction, a notification would keep commits from sharing a flush.
CREATE PROCEDURE @schema@.commit_and_wake(_names text[]) LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(_names) > 0 THEN
        CALL @schema@.next_transaction(false);
        PERFORM @schema@.notify(_names);
    END IF;
    COMMIT;
END
$$;
