name: projects
source: {name: jsonl, settings: {directory: projects}}
destination: {name: infrahub}
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
