# The first source of docs/tutorials/one-device.md. Its file stands in for a NetBox.
name: netbox
source:
  name: jsonl
  settings: {directory: netbox}
destination:
  name: infrahub
track_renames: true
schema_mapping:
  - name: OrganizationManufacturer
    mapping: devices
    identifiers: [name]
    fields:
      - {name: name, static: Cisco}
  - name: DcimDeviceType
    mapping: devices
    identifiers: [manufacturer, name]
    fields:
      - {name: name, static: C9200-24P}
      - {name: manufacturer, static: Cisco, reference: OrganizationManufacturer}
  - name: LocationSite
    mapping: devices
    identifiers: [name]
    fields:
      - {name: name, static: Amsterdam}
  - name: DcimDevice
    mapping: devices
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: serial, mapping: serial}
      - {name: device_type, static: Cisco__C9200-24P, reference: DcimDeviceType}
      - {name: location, static: Amsterdam, reference: LocationSite}
  - name: InterfacePhysical
    mapping: devices
    for_each: interfaces
    id_column: [_parent.id, value]
    identifiers: [device, name]
    fields:
      - {name: name, mapping: value}
      - {name: device, mapping: _parent, reference: DcimDevice}
