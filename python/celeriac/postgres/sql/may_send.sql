-- Whether the role has what `send_in` needs. It cannot fail, though even the search for a name does in a schema that the role may not
-- use. It reads no table of the catalog, because an old snapshot would hide a new schema there.
CASE WHEN has_schema_privilege(CAST(to_regnamespace('@schema@') AS oid), 'USAGE') THEN
    has_table_privilege(to_regclass('@schema@.message'), 'INSERT')
    AND (SELECT bool_and(has_table_privilege(to_regclass('@schema@.' || name), 'SELECT'))
        FROM unnest(ARRAY['binding', 'exchange', 'queue', 'pending_revoke', 'revocation']) AS name)
    AND (SELECT bool_and(has_function_privilege(to_regproc('@schema@.' || name), 'EXECUTE') IS TRUE)
        FROM unnest(ARRAY[
            'apply_batch', 'destinations', 'enqueue', 'id_key', 'is_revoked', 'new_id', 'route', 'send_in', 'stamp_keys', 'topic_pattern', 'urgency'
        ]) AS name)
END IS TRUE
