-- Makes the tables agree: at their first use, after a restore, and after somebody has deleted rows or emptied them.

-- Leaves one row of the clock and of each client, and moves the clock past all times in the store.
CREATE OR REPLACE FUNCTION @schema@.limit_repair_clock(_is_loss boolean) RETURNS @schema@.limit_clock LANGUAGE plpgsql AS $$
DECLARE
    clock @schema@.limit_clock;
BEGIN
    DELETE FROM @schema@.limit_client AS one WHERE number < (@schema@.limit_find_client(one.id)).number;
    UPDATE @schema@.limit_client SET reported_at = 0;
    SELECT coalesce(max(tick), 0), max(wall), coalesce(max(now), 0), coalesce(max(lease), 0), max(lost_at), coalesce(max(era) + 1, 0)
    INTO clock.tick, clock.wall, clock.now, clock.lease, clock.lost_at, clock.era FROM @schema@.limit_clock;
    clock.dismissed := 0;
    clock.reviewed := 0;
    clock.forgotten := 0;
    clock.now := greatest(clock.now, (SELECT max(greatest(since, started)) FROM @schema@.limit_entry),
        (SELECT max(changed) FROM @schema@.limit_lane));
    SELECT count(*), greatest(clock.lease, max(lease) - @lease@) INTO clock.clients, clock.lease FROM @schema@.limit_client;
    IF _is_loss THEN
        clock.lost_at := date_part('epoch', clock_timestamp());
    END IF;
    DELETE FROM @schema@.limit_clock;
    INSERT INTO @schema@.limit_clock VALUES (clock.*);
    RETURN clock;
END
$$;

-- Restores what the remaining entries imply, and deletes what belongs to the others. It reads the whole store.
CREATE OR REPLACE FUNCTION @schema@.limit_repair(_is_loss boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    clock @schema@.limit_clock;
    one text;
BEGIN
    PERFORM @schema@.require_whole();
    clock := @schema@.limit_repair_clock(_is_loss);
    DELETE FROM @schema@.limit_floor;
    DELETE FROM @schema@.limit_ready;
    -- They may be those of another server, or of another clock.
    UPDATE @schema@.limit_entry SET snapshot = NULL WHERE snapshot IS NOT NULL;
    UPDATE @schema@.limit_memo SET snapshot = NULL WHERE snapshot IS NOT NULL;
    PERFORM setval('@schema@.limit_serial', greatest(
        nextval('@schema@.limit_serial'), (SELECT max(place % @rank@) FROM @schema@.limit_entry),
        (SELECT max(turn % @rank@) FROM @schema@.limit_lane), (SELECT max(number) FROM @schema@.limit_broker)));

    -- Unlike a join, these stay linear whatever the statistics say.
    DELETE FROM @schema@.limit_message WHERE (SELECT id FROM @schema@.limit_entry WHERE id = entry) IS NULL;
    DELETE FROM @schema@.limit_lock AS lock
    WHERE entry IS NOT NULL AND (SELECT id FROM @schema@.limit_entry WHERE id = entry) IS NULL
        OR changed < (SELECT max(changed) FROM @schema@.limit_lock WHERE key = lock.key);
    DELETE FROM @schema@.limit_start AS start
    WHERE changed < (SELECT max(changed) FROM @schema@.limit_start WHERE rate = start.rate AND seconds = start.seconds);
    INSERT INTO @schema@.limit_permit
    SELECT permit, split_part(permit, ':', 1), id, lane FROM @schema@.limit_entry WHERE permit IS NOT NULL ON CONFLICT DO NOTHING;

    -- A source that is missing gets a rule without an owner, which the first worker replaces.
    WITH earlier AS (DELETE FROM @schema@.limit_source RETURNING *), rules AS (
        SELECT DISTINCT ON (name) * FROM earlier ORDER BY name, era DESC
    )
    INSERT INTO @schema@.limit_source
    SELECT source, coalesce(concurrency, 1), coalesce(microseconds, 0), coalesce(owner, ''), coalesce(served, clock.lease),
        coalesce(wanted, clock.lease), coalesce(is_unserved, false), coalesce(is_passed, false), broker, entries - permits, permits, clock.era, 0
    FROM (SELECT source, count(*) AS entries, count(permit) AS permits FROM @schema@.limit_entry GROUP BY source) AS counted
    LEFT JOIN rules ON name = source;

    WITH earlier AS (DELETE FROM @schema@.limit_lane RETURNING name, turn, still)
    INSERT INTO @schema@.limit_lane (name, waiting, running, mix, first_places, turn, still, changed)
    SELECT lane, sum(waiting), sum(running), sum(mix), coalesce(array_agg(place ORDER BY place) FILTER (WHERE waiting > 0), '{}'),
        min(turn), coalesce(min(still), clock.now), clock.now
    FROM (
        SELECT lane, count(*), 0, sum(@schema@.limit_group(entry)), min(place), NULL::bigint, NULL::float8
        FROM @schema@.limit_entry AS entry WHERE permit IS NULL GROUP BY lane, place / @rank@
        UNION ALL SELECT lane, 0, 1, 0, NULL, NULL, NULL FROM @schema@.limit_permit
        UNION ALL SELECT name, 0, 0, 0, NULL, turn, still FROM earlier
    ) AS parts (lane, waiting, running, mix, place, turn, still) GROUP BY lane HAVING sum(waiting + running) > 0;
    FOREACH one IN ARRAY ARRAY(SELECT name FROM @schema@.limit_lane WHERE waiting > 0) LOOP
        PERFORM @schema@.limit_place(one, clock.now);
    END LOOP;
    PERFORM @schema@.limit_release(permit, 'requeued', clock.now)
    FROM unnest(ARRAY(SELECT id FROM @schema@.limit_permit WHERE (@schema@.limit_find_client(client)).id IS NULL)) AS permit;
END
$$;
