---
# The sites and AS numbers of NetBox's demo data, and the racks and devices of four sites.
name: from-netbox-demo

source:
  name: jsonl
  settings:
    directory: "../data/netbox-demo-data/day1"

destination:
  name: infrahub
  settings:
    url: "http://localhost:8000"

schema_mapping:
  - name: OrganizationTenant
    mapping: tenancy.tenants
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: comments, mapping: comments}
      - {name: customer_id, mapping: customer_id}
    # two tenants have an empty customer id, which the schema's regex refuses: empty becomes "not given"
    transforms:
      - field: customer_id
        expression: "{{ custom_fields.cust_id or none }}"

  - name: OrganizationManufacturer
    mapping: dcim.manufacturers
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}

  - name: OrganizationRIR
    mapping: ipam.rirs
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: is_private, mapping: is_private}

  - name: IpamASN
    mapping: ipam.asns
    identifiers: ["asn"]
    fields:
      - {name: asn, mapping: asn}
      - {name: description, mapping: description}
      - {name: rir, mapping: rir, reference: OrganizationRIR}

  - name: LocationSite
    mapping: dcim.sites
    identifiers: ["name"]
    fields:
      - {name: name, mapping: slug}
      - {name: description, mapping: name}
      - {name: status, mapping: status.value}
      - {name: facility, mapping: facility}
      - {name: physical_address, mapping: physical_address}
      - {name: timezone, mapping: time_zone}
      - {name: tenant, mapping: tenant, reference: OrganizationTenant}
      - {name: asns, mapping: asns, reference: IpamASN}

  - name: LocationRack
    mapping: dcim.racks
    identifiers: ["site", "name"]
    filters:
      - &four_sites {field: site.slug, operation: in, value: [dm-akron, dm-albany, dm-binghamton, dm-buffalo]}
    fields:
      - {name: name, mapping: name}
      - {name: site, mapping: site, reference: LocationSite}
      - {name: tenant, mapping: tenant, reference: OrganizationTenant}
      - {name: status, mapping: status.value}
      - {name: height, mapping: u_height}
      - {name: facility_id, mapping: facility_id}
      - {name: serial_number, mapping: serial}
      - {name: asset_tag, mapping: asset_tag}

  - name: DcimPlatform
    mapping: dcim.platforms
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: manufacturer, mapping: manufacturer, reference: OrganizationManufacturer}

  - name: DcimDeviceRole
    mapping: dcim.device-roles
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: color, mapping: color}
      - {name: vm_role, mapping: vm_role}

  - name: DcimDeviceType
    mapping: dcim.device-types
    identifiers: ["manufacturer", "name"]
    fields:
      - {name: name, mapping: model}
      - {name: manufacturer, mapping: manufacturer, reference: OrganizationManufacturer}
      - {name: slug, mapping: slug}
      - {name: part_number, mapping: part_number}
      - {name: height, mapping: u_height}
      - {name: full_depth, mapping: is_full_depth}
      - {name: subdevice_role, mapping: subdevice_role.value}
      - {name: comments, mapping: comments}

  - name: DcimDevice
    mapping: dcim.devices
    identifiers: ["name"]
    filters:
      - {field: name, operation: is_not_empty}
      - *four_sites
    fields:
      - {name: name, mapping: name}
      - {name: device_type, mapping: device_type, reference: DcimDeviceType}
      - {name: platform, mapping: platform, reference: DcimPlatform}
      - {name: role, mapping: role, reference: DcimDeviceRole}
      - {name: tenant, mapping: tenant, reference: OrganizationTenant}
      - {name: location, mapping: rack, reference: LocationRack}
      - {name: position, mapping: position}
      - {name: rack_face, mapping: face.value}
      - {name: status, mapping: status.value}
      - {name: serial, mapping: serial}
      - {name: asset_tag, mapping: asset_tag}
      - {name: comments, mapping: comments}
