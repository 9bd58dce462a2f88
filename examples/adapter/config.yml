# A custom infrahub-sync adapter, for the schema in examples/data/schema.yml.
#
#   ADAPTER_PYTHON=/opt/adapters/bin/python apply-ledger sync --config-file config.yml
name: ini-files
source:
  name: ini
  adapter: ./ini_adapter.py:IniAdapter
  settings:
    python: ${ADAPTER_PYTHON}  # An interpreter that has infrahub-sync.
    directory: .
destination:
  name: infrahub
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields:
      - {name: name, mapping: section}
      - {name: description, mapping: description}
  - name: LocationSite
    mapping: sites
    identifiers: [name]
    filters:
      - {field: state, operation: "!=", value: closed}
    transforms:
      - {field: title, expression: "{{ section | title }}"}
    fields:
      - {name: name, mapping: title}
      - {name: facility, mapping: facility}
      - {name: tags, mapping: tags, reference: BuiltinTag}
