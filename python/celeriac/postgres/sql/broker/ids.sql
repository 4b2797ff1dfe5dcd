-- An id has the microseconds since 2020, and then 12 bits of a counter. So ids stay new in a copy that lacks the counter's value.
CREATE OR REPLACE FUNCTION @schema@.id_at(_time timestamptz) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT ((date_part('epoch', _time) - 1577836800) * 1e6)::bigint << 12
$$;

-- The time of an id. Those of version 1 were only counted.
CREATE OR REPLACE FUNCTION @schema@.time_of(_id bigint) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN _id > 1e17 THEN to_timestamp((_id >> 12) / 1e6::float8 + 1577836800) END
$$;

-- With the rights of its owner, so that a role needs none on the sequence.
CREATE OR REPLACE FUNCTION @schema@.new_id() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN @schema@.id_at(clock_timestamp()) + nextval('@schema@.message_id_seq') % 4096;
END
$$;
