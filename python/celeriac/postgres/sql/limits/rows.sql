-- If the broker is in this database, the transaction that stores a message deletes its row. So the message is in exactly one
-- place, whatever its worker does. The field "row" of an offer has the database, the schema, the owner and the id. The offers of
-- an exchange share the first three.

-- Locks the rows that their worker still holds, and says for each offer whether its row is one of them. It keeps the broker's order
-- of locks: the owner, then its messages. It returns NULL if this database has no such broker, or the role may not delete its rows.
--
-- The name of a database changes with a restart or a failover. An owner's id is random, so a row that it holds here is the right
-- one under any name. But under another name a missing row may be in another database, so the answer for that offer is NULL.
--
-- It also returns the offers, where each with a locked row has these fields too:
--
--   schema, row_id        where the broker has had it
--   task_key, stamps      the keys by which it can be revoked
--   sent, xid             when it was inserted, in seconds since 1970, and by which transaction if the row names that
CREATE OR REPLACE FUNCTION @schema@.limit_lock_rows(_offers jsonb, OUT is_held boolean[], OUT offers jsonb) LANGUAGE plpgsql AS $$
DECLARE
    origin jsonb := jsonb_path_query_first(_offers, '$[*].row');
    ids bigint[];
    held jsonb;
    is_here boolean;
BEGIN
    IF origin IS NULL THEN
        RETURN;
    END IF;
    IF NOT EXISTS (
        SELECT FROM pg_class
        WHERE relname = 'message' AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = (origin ->> 'schema')::name)
            AND EXISTS (SELECT FROM pg_proc WHERE proname = 'lock_owner' AND pronamespace = relnamespace)
            AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT')
            AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')
    ) THEN
        RETURN;
    END IF;
    ids := ARRAY(SELECT (one #> '{row, id}')::bigint FROM jsonb_array_elements(_offers) AS one);
    PERFORM pg_advisory_xact_lock_shared((origin -> 'owner')::bigint);
    -- With "=", it could search by the owner, through all that this has held since the last vacuum.
    EXECUTE format($query$
        SELECT jsonb_object_agg(id, jsonb_build_object(
            'schema', $3, 'row_id', id, 'task_key', task_id, 'stamps', stamps,
            'sent', date_part('epoch', @schema@.time_of(id)), 'xid', xid))
        FROM (
            SELECT id, task_id, stamps, added_headers -> 'celeriac_xid' AS xid FROM %I.message
            WHERE id = ANY ($1) AND owner IS NOT DISTINCT FROM $2 FOR UPDATE
        ) AS locked
    $query$, origin ->> 'schema') INTO held USING ids, (origin -> 'owner')::bigint, origin ->> 'schema';
    is_here := origin ->> 'database' = @schema@.database_mark();
    SELECT array_agg(CASE WHEN held ? id THEN true WHEN is_here AND id IS NOT NULL THEN false END),
        jsonb_agg(one || coalesce(held -> id, '{}'))
    INTO is_held, offers FROM (SELECT one, one #>> '{row, id}' AS id FROM jsonb_array_elements(_offers) AS one) AS listed;
END
$$;

-- Deletes the locked rows whose messages are stored.
CREATE OR REPLACE FUNCTION @schema@.limit_delete_rows(_offers jsonb, _is_held boolean[], _verdicts jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('DELETE FROM %I.message WHERE id = ANY ($1)', jsonb_path_query_first(_offers, '$[*].row') ->> 'schema')
    USING ARRAY(
        SELECT (_offers -> (i - 1) #> '{row, id}')::bigint FROM generate_subscripts(_is_held, 1) AS i
        WHERE _is_held[i] AND _verdicts -> (i - 1) = '"stored"');
END
$$;
