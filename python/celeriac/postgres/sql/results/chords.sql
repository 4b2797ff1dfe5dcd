-- A chord counts the *parts* of its header that have ended, each id once. Parts can share a task's id, so that of a part is
-- TASK/INDEX if it has an index. The chord is complete when they are as many as its size and the parts that tasks have added.
-- Only its last part sends the body, and does so again if it is redelivered before the chord is *done*.
-- A chord that is done keeps its row for a while, so that a part which comes again counts for nothing.

-- An open chord outlasts any result, because its parts may wait for long.
CREATE OR REPLACE FUNCTION @schema@.open_until(_facts jsonb) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT date_trunc('day', greatest(@schema@.in_seconds(_facts -> 'expires'), now() + interval '30 days')) + interval '1 day'
$$;

-- With "opens", the id of a chord that is done begins a new one.
CREATE OR REPLACE FUNCTION @schema@.write_chord(_id text, _facts jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF _facts @> '{"opens": true}' THEN
        -- A search for the row would make serializable transactions of callers conflict with each other.
        INSERT INTO @schema@.chord AS old (id, expires_at) VALUES (_id, @schema@.open_until(_facts)) ON CONFLICT (id) DO UPDATE
        SET expires_at = excluded.expires_at, size = NULL, added = 0, ended = 0, is_done = false, last_part = NULL WHERE old.is_done;
    END IF;
    INSERT INTO @schema@.chord AS old (id, expires_at, size, added)
    VALUES (_id, @schema@.open_until(_facts), (_facts ->> 'size')::integer, coalesce((_facts ->> 'added')::integer, 0))
    ON CONFLICT (id) DO UPDATE SET size = coalesce(excluded.size, old.size), added = old.added + excluded.added WHERE NOT old.is_done;
END
$$;

-- Locks the chords that the parts of a batch belong to. All take these locks in one order, and before any other row.
-- It returns false if the batch cannot complete any of them.
CREATE OR REPLACE FUNCTION @schema@.lock_chords(_writes jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    names jsonb := jsonb_path_query_array(_writes, '$[*].chord');
    key text := @schema@.id_key(names ->> 0);
    is_far boolean;
BEGIN
    -- Most batches have only parts of one chord, which lacks further ones.
    IF names <@ jsonb_build_array(names -> 0) AND NOT _writes @> '[{"write": "chord"}]' THEN
        SELECT (ended + jsonb_array_length(names) < size + added OR size IS NULL) AND NOT is_done
            AND expires_at > now() + interval '29 days' INTO is_far
        FROM @schema@.chord WHERE id = key FOR UPDATE;
        IF is_far THEN
            RETURN false;
        END IF;
    END IF;
    INSERT INTO @schema@.chord AS old (id, expires_at)
    SELECT @schema@.id_key(facts ->> 'chord'), max(@schema@.open_until(facts)) FROM jsonb_array_elements(_writes) AS facts
    WHERE facts ->> 'write' = 'part' GROUP BY 1 ORDER BY 1
    ON CONFLICT (id) DO UPDATE SET expires_at = excluded.expires_at WHERE old.expires_at < excluded.expires_at AND NOT old.is_done;
    RETURN true;
END
$$;

-- The caller has locked the chord, here and below.
CREATE OR REPLACE FUNCTION @schema@.count_part(_chord text, _id text, _facts jsonb, _meta bytea) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO @schema@.chord_part
    SELECT _chord, _id, (_facts ->> 'index')::bigint, _meta FROM @schema@.chord WHERE id = _chord AND NOT is_done
    ON CONFLICT DO NOTHING;
    IF FOUND THEN
        UPDATE @schema@.chord SET ended = ended + 1, last_part = coalesce(last_part, CASE WHEN ended + 1 >= size + added THEN _id END)
        WHERE id = _chord;
    ELSE
        -- As on Redis, a part that has run again counts with its latest result.
        UPDATE @schema@.chord_part SET meta = _meta WHERE chord = _chord AND id = _id;
    END IF;
END
$$;

-- The chords that are not done, and whose last part is in this batch, whether or not that has been applied.
CREATE OR REPLACE FUNCTION @schema@.completed_chords(_writes jsonb) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT name FROM (
            SELECT facts ->> 'chord' AS name, array_agg(DISTINCT @schema@.id_key(facts ->> 'id')) AS ids
            FROM jsonb_array_elements(_writes) AS facts WHERE facts ->> 'write' = 'part' GROUP BY 1
        ) AS parts
        WHERE (
            SELECT NOT is_done AND coalesce(last_part = ANY (ids), ended + cardinality(ids) - (
                SELECT count(*) FROM @schema@.chord_part AS part WHERE part.chord = one.id AND part.id = ANY (ids)) >= size + added)
            FROM @schema@.chord AS one WHERE id = @schema@.id_key(name)));
END
$$;

CREATE OR REPLACE FUNCTION @schema@.close_chord(_id text, _facts jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE @schema@.chord SET
        is_done = true,
        expires_at = greatest(least(@schema@.in_seconds(_facts -> 'expires'), now() + interval '1 day'), now() + interval '5 min')
    WHERE id = _id;
    DELETE FROM @schema@.chord_part WHERE chord = _id;
END
$$;

-- The counted parts of a chord in no order, and its saved group, which has the structure of a nested header. The parts come in
-- pages of about 8 MB: while `last` is not NULL, the caller asks for those after it.
CREATE OR REPLACE FUNCTION @schema@.read_chord(
    _id text, _after text, OUT places bigint[], OUT metas bytea[], OUT saved bytea, OUT last text
) LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
    key text := @schema@.id_key(_id);
BEGIN
    SELECT coalesce(array_agg(place), '{}'), coalesce(array_agg(meta), '{}'), CASE WHEN sum(size) >= 8e6 THEN max(id) END
    INTO places, metas, last FROM (
        SELECT *, sum(size) OVER (ORDER BY id) - size AS earlier
        FROM @schema@.chord_part, octet_length(meta) AS size WHERE chord = key AND id >= coalesce(_after, '') AND id IS DISTINCT FROM _after
    ) AS sized WHERE earlier < 8e6;
    saved := (SELECT meta FROM @schema@.saved_group WHERE id = key AND _after IS NULL);
END
$$;
