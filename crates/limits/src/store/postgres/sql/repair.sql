-- Makes the tables agree again after somebody has deleted rows or emptied them. Otherwise all exchanges would fail for ever.

-- Restores what the remaining entries imply, and deletes what belongs to the others. It reads the whole store.
CREATE FUNCTION @schema@.limit_repair() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    clock @schema@.limit_clock;
    one record;
BEGIN
    INSERT INTO @schema@.limit_clock
    SELECT 0, NULL, (SELECT coalesce(max(since), 0) FROM @schema@.limit_entry),
        (SELECT coalesce(max(lease) - @lease@, 0) FROM @schema@.limit_client), 0, 0
    WHERE NOT EXISTS (SELECT FROM @schema@.limit_clock);
    UPDATE @schema@.limit_clock
    SET clients = (SELECT count(*) FROM @schema@.limit_client), lost_at = date_part('epoch', clock_timestamp())
    RETURNING * INTO STRICT clock;

    -- Unlike a join, these stay linear whatever the statistics say.
    DELETE FROM @schema@.limit_message WHERE (SELECT id FROM @schema@.limit_entry WHERE id = entry) IS NULL;
    DELETE FROM @schema@.limit_lock WHERE entry IS NOT NULL AND (SELECT id FROM @schema@.limit_entry WHERE id = entry) IS NULL;
    INSERT INTO @schema@.limit_permit
    SELECT permit, split_part(permit, ':', 1), id, lane FROM @schema@.limit_entry WHERE permit IS NOT NULL ON CONFLICT DO NOTHING;

    -- A source that is missing gets a rule without an owner, which the first worker replaces.
    UPDATE @schema@.limit_source SET waiting = 0, running = 0;
    INSERT INTO @schema@.limit_source (name, concurrency, microseconds, owner, served, wanted, waiting, running)
    SELECT source, 1, 0, '', clock.lease, clock.lease, count(*) - count(permit), count(permit) FROM @schema@.limit_entry GROUP BY source
    ON CONFLICT (name) DO UPDATE SET waiting = excluded.waiting, running = excluded.running;

    -- The lanes of unique keys come last, because they may add to the others.
    FOR one IN
        SELECT lane, sum(waiting)::bigint AS waiting, sum(running)::bigint AS running FROM (
            SELECT lane, 1 AS waiting, 0 AS running FROM @schema@.limit_entry WHERE permit IS NULL
            UNION ALL SELECT lane, 0, 1 FROM @schema@.limit_permit
            UNION ALL SELECT name, -waiting, -running FROM @schema@.limit_lane
        ) AS differences GROUP BY lane
        HAVING sum(waiting) <> 0 OR sum(running) <> 0 OR starts_with(lane, 'unique:') ORDER BY starts_with(lane, 'unique:')
    LOOP
        PERFORM @schema@.limit_place(one.lane, clock.now, one.waiting, one.running);
    END LOOP;
    PERFORM @schema@.limit_release(permit, 'requeued', clock.now)
    FROM unnest(ARRAY(SELECT id FROM @schema@.limit_permit WHERE (@schema@.limit_find_client(client)).id IS NULL)) AS permit;
END
$$;
