# The devices of three offices in NetBox's demo data, with their ports.
name: netbox
source:
  name: jsonl
  settings: {directory: netbox}
destination:
  name: infrahub
schema_mapping:
  - name: LocationSite
    mapping: dcim.sites
    identifiers: [name]
    fields:
      - {name: name, mapping: slug}
  - name: OrganizationManufacturer
    mapping: dcim.manufacturers
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
  - name: DcimDeviceType
    mapping: dcim.device-types
    identifiers: [manufacturer, name]
    fields:
      - {name: name, mapping: model}
      - {name: manufacturer, mapping: manufacturer, reference: OrganizationManufacturer}
  - name: DcimDevice
    mapping: dcim.devices
    identifiers: [name]
    filters:
      - {field: name, operation: is_not_empty}
      - {field: site.slug, operation: in, value: [dm-akron, dm-albany, dm-utica]}
    fields:
      - {name: name, mapping: name}
      - {name: device_type, mapping: device_type, reference: DcimDeviceType}
      - {name: location, mapping: site, reference: LocationSite}
      - {name: status, mapping: status.value}
  - name: InterfacePhysical
    mapping: dcim.interfaces
    identifiers: [device, name]
    filters:
      - {field: type.value, operation: not in, value: [virtual, lag, bridge]}
    fields: &port
      - {name: name, mapping: name}
      - {name: device, mapping: device, reference: DcimDevice}
      - {name: port_type, mapping: type.value}
  - name: DcimConsolePort
    mapping: dcim.console-ports
    identifiers: [device, name]
    fields: *port
  - name: DcimPowerPort
    mapping: dcim.power-ports
    identifiers: [device, name]
    fields: *port
