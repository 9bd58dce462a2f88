---
# A mapping from NetBox to examples/data/schema.yml that both programs can run.
name: from-netbox
source:
  name: netbox
destination:
  name: infrahub

schema_mapping:
  - name: BuiltinTag
    mapping: extras.tags
    identifiers: [name]
    fields:
      - {name: name, mapping: name}

  - name: LocationSite
    mapping: dcim.sites
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: status, mapping: status.value}
      - {name: tags, mapping: tags, reference: BuiltinTag}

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
      - {name: full_depth, mapping: is_full_depth}

  - name: DcimDeviceRole
    mapping: dcim.device-roles
    identifiers: [name]
    fields:
      - {name: name, mapping: name}

  - name: DcimDevice
    mapping: dcim.devices
    identifiers: [name]
    filters:
      - {field: name, operation: is_not_empty}
    fields:
      - {name: name, mapping: name}
      - {name: device_type, mapping: device_type, reference: DcimDeviceType}
      - {name: role, mapping: role, reference: DcimDeviceRole}
      - {name: location, mapping: site, reference: LocationSite}
      - {name: status, mapping: status.value}

  - name: InterfacePhysical
    mapping: dcim.interfaces
    identifiers: [device, name]
    fields:
      - {name: name, mapping: name}
      - {name: device, mapping: device, reference: DcimDevice}
      - {name: description, mapping: description}
      - {name: port_type, mapping: type.value}
      - {name: enabled, mapping: enabled}
      - {name: tags, mapping: tags, reference: BuiltinTag}
