-- The versions in which an update_only row has described a node, by its row keys and by the node's names (ADR 0083).
-- A plan can look up thousands of names, and with fastupdate each would scan the whole list of pending entries.
create index ownership_by_row_name on ledger.ownership using gin ((
    jsonb_path_query_array(claims::jsonb, '$.*.row_keys[*]') || jsonb_path_query_array(claims::jsonb, '$.*.identity')
) jsonb_path_ops) with (fastupdate = off) where claims::text like '%"row_keys":%';
