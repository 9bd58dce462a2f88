name: netbox
source:
  name: jsonl
  settings: {directory: export}
destination:
  name: infrahub
track_renames: true
on_drift: keep

schema_mapping:
  - name: LocationSite
    mapping: dcim.sites
    identifiers: [name]
    fields:
      - {name: name, mapping: slug}

  - name: LocationRack
    mapping: dcim.racks
    identifiers: [site, name]
    fields:
      - {name: name, mapping: name, qualify: true}
      - {name: site, mapping: site, reference: LocationSite}
      - {name: height, mapping: u_height}

  - name: DcimDevice
    mapping: dcim.devices
    identifiers: [name]
    filters:
      - {field: name, operation: is_not_empty}
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: location, mapping: rack, reference: LocationRack}

  - name: InterfacePhysical
    mapping: dcim.interfaces
    identifiers: [device, name]
    filters:
      - {field: name, operation: contains, value: GigabitEthernet0/0/}
    fields:
      - {name: name, mapping: name}
      - {name: device, mapping: device, reference: DcimDevice}
