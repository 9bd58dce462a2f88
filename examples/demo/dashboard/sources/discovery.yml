# The serial numbers that the switches report. That of dmi01-akron-sw01 is mistyped in the asset sheet.
name: discovery
source:
  name: csv
  settings: {directory: .}
destination:
  name: infrahub
schema_mapping:
  - name: DcimDevice
    mapping: discovery
    update_only: true
    identifiers: [name]
    fields:
      - {name: name, mapping: hostname}
      - {name: serial, mapping: serial}
