---
# The part of from-netbox-demo that both inventories speak about: manufacturers and device types.
# Used to show two sources that plan from one observation and commit at once.
name: overlap-netbox-demo

source:
  name: jsonl
  settings:
    directory: "../netbox-demo-data/day1"

destination:
  name: infrahub
  settings:
    url: "http://localhost:8000"

schema_mapping:
  - name: OrganizationManufacturer
    mapping: dcim.manufacturers
    identifiers: ["name"]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}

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
