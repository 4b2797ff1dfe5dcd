-- Which lane may start a task next.

-- Chooses the front of a lane in which entries wait, and gives it a turn if a permit is free.
CREATE FUNCTION @schema@.limit_line_up(INOUT _lane @schema@.limit_lane, _now float8) LANGUAGE plpgsql AS $$
DECLARE
    head @schema@.limit_entry;
    is_mixed boolean;
    is_free boolean;
BEGIN
    SELECT * INTO STRICT head FROM @schema@.limit_entry WHERE lane = _lane.name AND permit IS NULL ORDER BY place LIMIT 1;
    is_mixed := _lane.waiting > 1 AND (
        (head.source, head.rate) <> (
            SELECT source, rate FROM @schema@.limit_entry WHERE lane = _lane.name AND permit IS NULL ORDER BY source, rate, place LIMIT 1)
        OR (head.source, head.rate) <> (
            SELECT source, rate FROM @schema@.limit_entry WHERE lane = _lane.name AND permit IS NULL
            ORDER BY source DESC, rate DESC, place DESC LIMIT 1));
    IF is_mixed THEN
        _lane := @schema@.limit_arrange(_lane, head, _now);
        SELECT source, rate INTO _lane.source, _lane.rate FROM @schema@.limit_entry WHERE id = _lane.front;
    ELSE
        _lane.front := head.id;
        _lane.source := head.source;
        _lane.rate := head.rate;
        _lane.review := NULL;
        _lane.passed := NULL;
    END IF;
    SELECT concurrency = 0 OR concurrency > _lane.running INTO STRICT is_free FROM @schema@.limit_source WHERE name = _lane.source;
    IF is_free THEN
        _lane.turn := head.place - head.place % @rank@ + coalesce(_lane.turn % @rank@, nextval('@schema@.limit_serial'));
        INSERT INTO @schema@.limit_ready VALUES (_lane.source, _lane.rate, _now) ON CONFLICT DO NOTHING;
    ELSE
        _lane.turn := NULL;
    END IF;
END
$$;

-- Brings a lane up to date after its waiting entries and its permits have changed by these numbers. Unless it keeps its turn,
-- it gets the last one. The entries in the lane of a unique key go home when that has no runner.
CREATE FUNCTION @schema@.limit_place(
    _name text, _now float8, _waiting bigint DEFAULT 0, _running bigint DEFAULT 0, _keeps_turn boolean DEFAULT true
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    this @schema@.limit_lane;
    one record;
BEGIN
    DELETE FROM @schema@.limit_lane WHERE name = _name RETURNING * INTO this;
    this.name := _name;
    this.still := CASE WHEN _waiting >= 0 AND this.waiting > 0 THEN this.still ELSE _now END;
    this.waiting := coalesce(this.waiting, 0) + _waiting;
    this.running := coalesce(this.running, 0) + _running;
    IF this.waiting < 0 OR this.running < 0 THEN
        RAISE no_data_found USING MESSAGE = 'the row of a lane is missing';
    END IF;
    this.turn := CASE WHEN _keeps_turn THEN this.turn END;
    IF this.waiting > 0 AND starts_with(_name, 'unique:') THEN
        IF (@schema@.limit_runner(_name)).id IS NULL THEN
            FOR one IN SELECT id, home FROM @schema@.limit_entry WHERE lane = _name AND permit IS NULL ORDER BY place LOOP
                UPDATE @schema@.limit_entry SET lane = home, home = NULL WHERE id = one.id;
                PERFORM @schema@.limit_place(one.home, _now, 1);
            END LOOP;
            this.waiting := 0;
        END IF;
    ELSIF this.waiting > 0 THEN
        this := @schema@.limit_line_up(this, _now);
    END IF;
    IF this.waiting > 0 THEN
        INSERT INTO @schema@.limit_lane VALUES (this.*);
    ELSIF this.running > 0 THEN
        INSERT INTO @schema@.limit_lane VALUES (_name, 0, this.running, _now);
    END IF;
END
$$;

-- Places the lanes whose time for that has come. Only _share of them are placed as a mere precaution.
CREATE FUNCTION @schema@.limit_review(_now float8, _share float8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN SELECT name, review FROM @schema@.limit_lane WHERE review <= _now ORDER BY review LIMIT @reviews@ LOOP
        _share := _share - 1;
        EXIT WHEN _share < 0 AND one.review > 0;
        PERFORM @schema@.limit_place(one.name, _now);
    END LOOP;
END
$$;

-- The time from which a source allows the next start, if it has one. If that is now, also the turn and the front of its lane.
CREATE FUNCTION @schema@.limit_next_lane(_source text, _now float8, OUT next_due float8, OUT next_turn bigint, OUT next_front text)
LANGUAGE plpgsql AS $$
DECLARE
    next_rate text;
BEGIN
    LOOP
        SELECT rate, due INTO next_rate, next_due FROM @schema@.limit_ready
        WHERE source = _source AND due IS NOT NULL ORDER BY due, rate LIMIT 1;
        EXIT WHEN NOT FOUND;
        SELECT turn, front INTO next_turn, next_front FROM @schema@.limit_lane
        WHERE source = _source AND rate = next_rate AND turn IS NOT NULL ORDER BY turn LIMIT 1;
        IF NOT FOUND THEN
            DELETE FROM @schema@.limit_ready WHERE source = _source AND rate = next_rate;
            CONTINUE;
        END IF;
        EXIT WHEN next_due > _now;
        SELECT @schema@.limit_rate_due(next_rate, microseconds) INTO STRICT next_due FROM @schema@.limit_source WHERE name = _source;
        IF next_due <= _now THEN
            RETURN;
        END IF;
        UPDATE @schema@.limit_ready SET due = next_due WHERE source = _source AND rate = next_rate;
    END LOOP;
    next_turn := NULL;
    next_front := NULL;
END
$$;
