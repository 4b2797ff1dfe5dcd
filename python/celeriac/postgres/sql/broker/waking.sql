-- Polling alone is right, and a notification only ends a pause early. Each one wakes the server's process of every listener,
-- so their pace depends on the number of listeners, of which there are at most 100.
--
-- The channel has the name of the schema. The payload is the pause in milliseconds, a space, and the queue; an empty name
-- stands for all. No further notification comes for that queue during the pause, so a listener polls again after it.

-- The names for which these queues are woken.
CREATE OR REPLACE FUNCTION @schema@.wakeup_names(_queues text[]) RETURNS text[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF cardinality(_queues) > 1 THEN
        _queues := ARRAY(SELECT DISTINCT unnest(_queues));
    END IF;
    RETURN CASE WHEN cardinality(_queues) > 8 THEN '{""}' ELSE _queues END;
END
$$;

CREATE OR REPLACE FUNCTION @schema@.notify(_names text[]) RETURNS void LANGUAGE plpgsql SET lock_timeout = '10ms' AS $$
DECLARE
    woken text;
    pause interval;
    moment timestamptz;
BEGIN
    pause := (@schema@.last_sweep()).wakeup_pause;
    moment := clock_timestamp();
    IF pause IS NULL THEN
        RETURN;
    END IF;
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
CREATE OR REPLACE PROCEDURE @schema@.commit_and_wake(_names text[]) LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(_names) > 0 THEN
        CALL @schema@.next_transaction(false);
        PERFORM @schema@.notify(_names);
    END IF;
    COMMIT;
END
$$;

-- Wakes the workers for the callers' transactions that have committed. The arrays are pairs of a transaction and one of its queues.
-- It answers with the transactions that are still open, and with the names that it has woken.
CREATE OR REPLACE PROCEDURE @schema@.announce(
    _transactions text[], _queues text[], INOUT open text[] DEFAULT NULL, INOUT woken text[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    SELECT coalesce(array_agg(DISTINCT id) FILTER (WHERE state = 'in progress'), '{}'),
        @schema@.wakeup_names(coalesce(array_agg(queue) FILTER (WHERE state = 'committed'), '{}'))
    INTO open, woken FROM unnest(_transactions, _queues) AS sent (id, queue), LATERAL (
        -- The state of an id that this server has not given out is an error.
        SELECT CASE WHEN id::xid8 < pg_snapshot_xmax(pg_current_snapshot()) THEN pg_xact_status(id::xid8) ELSE 'in progress' END
    ) AS states (state);
    IF cardinality(woken) > 0 THEN
        CALL @schema@.commit_and_wake(woken);
        CALL @schema@.settle_revokes();
        -- Each notification leaves a row, which senders have to clean up while no worker runs.
        CALL @schema@.sweep_if_due();
    END IF;
END
$$;
