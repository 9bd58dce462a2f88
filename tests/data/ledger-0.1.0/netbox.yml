name: netbox
source:
  name: jsonl
  settings: {directory: data}
destination:
  name: infrahub
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
