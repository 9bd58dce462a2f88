---
# Some of Juniper's device types, from the community's library.
name: devicetype-library

source:
  name: jsonl
  settings:
    directory: "../data/devicetype-library/day1"

destination:
  name: infrahub
  settings:
    url: "http://localhost:8000"

schema_mapping:
  - name: OrganizationManufacturer
    mapping: dcim.manufacturers
    identifiers: ["name"]
    filters:
      - {field: name, operation: "==", value: Juniper}
    fields:
      - {name: name, mapping: name}

  - name: DcimDeviceType
    mapping: dcim.device-types
    identifiers: ["manufacturer", "name"]
    filters:
      - {field: manufacturer.name, operation: "==", value: Juniper}
      - {field: model, operation: regex, value: "EX42|EX9|MX|QFX10|QFX5100"}
    fields:
      - {name: name, mapping: model}
      - {name: manufacturer, mapping: manufacturer, reference: OrganizationManufacturer}
      - {name: slug, mapping: slug}
      - {name: part_number, mapping: part_number}
      - {name: height, mapping: whole_height}
      - {name: full_depth, mapping: is_full_depth}
      - {name: subdevice_role, mapping: subdevice_role.value}
      - {name: comments, mapping: comments}
    transforms:
      - field: whole_height
        expression: "{{ u_height | round(0, 'ceil') | int }}"
