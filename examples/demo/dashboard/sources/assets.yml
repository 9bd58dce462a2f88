# An asset sheet, which adds serial numbers and asset tags to the devices.
name: assets
source:
  name: csv
  settings: {directory: .}
destination:
  name: infrahub
schema_mapping:
  - name: DcimDevice
    mapping: assets
    update_only: true
    identifiers: [name]
    fields:
      - {name: name, mapping: hostname}
      - {name: serial, mapping: serial}
      - {name: asset_tag, mapping: asset_tag}
