# Written by `apply-ledger init`. Review it, above all the comments that start with "Guess".
# `apply-ledger doctor --config-file FILE` reports what it leaves out. Tokens come from the environment.
name: devices
source:
  name: csv
  settings:
    directory: .
destination:
  name: infrahub
  settings:
    url: https://infrahub.example.com

# Ignore the objects that only Infrahub has, unless this source had them before.
ignore_unclaimed: true

schema_mapping:
  # One for each Vendor.
  - name: OrganizationManufacturer
    mapping: devices
    identifiers: [name]
    filters:
      - {field: Vendor, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ Vendor | trim_text }}"
    fields:
      - {name: name, mapping: infrahub_name}

  # One for each Model.
  - name: DcimDeviceType
    mapping: devices
    identifiers: [manufacturer, name]
    filters:
      - {field: Model, operation: has_value}
      - {field: Vendor, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ Model | trim_text }}"
      - field: infrahub_manufacturer
        expression: "{{ omit if _row.get('Vendor') is unknown else (Vendor | trim_text) }}"
    fields:
      - {name: name, mapping: infrahub_name}
      - {name: manufacturer, mapping: infrahub_manufacturer, reference: OrganizationManufacturer}

  # One for each OS.
  - name: DcimPlatform
    mapping: devices
    identifiers: [name]
    filters:
      - {field: OS, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ OS | trim_text }}"
    fields:
      - {name: name, mapping: infrahub_name}

  # One for each Role.
  - name: DcimDeviceRole
    mapping: devices
    identifiers: [name]
    filters:
      - {field: Role, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ Role | trim_text }}"
    fields:
      - {name: name, mapping: infrahub_name}

  # One for each Site.
  - name: LocationSite
    mapping: devices
    identifiers: [name]
    filters:
      - {field: Site, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ Site | trim_text }}"
    fields:
      - {name: name, mapping: infrahub_name}

  # One for each Rack.
  - name: LocationRack
    mapping: devices
    identifiers: [site, name]
    filters:
      - {field: Rack, operation: has_value}
      - {field: Site, operation: has_value}
    transforms:
      - field: infrahub_name
        expression: "{{ Rack | trim_text }}"
      - field: infrahub_site
        expression: "{{ omit if _row.get('Site') is unknown else (Site | trim_text) }}"
    fields:
      - {name: name, mapping: infrahub_name}
      - {name: site, mapping: infrahub_site, reference: LocationSite}

  - name: DcimDevice
    mapping: devices
    identifiers: [name]
    transforms:
      - field: Hostname
        expression: "{{ Hostname | trim_text | omit_unknown }}"
      - field: Serial Number
        expression: >-
          {{ _row.get('Serial Number') | trim_text | omit_unknown(also=['NA', 'None', 'Null', 0, 'Default
          string', 'To Be Filled By O.E.M.', 'System Serial Number', 'Chassis Serial Number', 'Not Applicable',
          '0123456789']) }}
      - field: infrahub_status
        expression: "{{ omit if _row.get('Status') is unknown else ((_row.get('Status') or '') | lower) | trim_text }}"
      - field: Notes
        expression: "{{ _row.get('Notes') | trim_text | omit_unknown }}"
      - field: infrahub_role
        expression: "{{ omit if _row.get('Role') is unknown else (Role | trim_text) }}"
      - field: infrahub_device_type
        expression: >-
          {{ omit if _row.get('Model') is unknown or _row.get('Vendor') is unknown or ((Model | trim_text)
          and not (Vendor | trim_text)) else (((Vendor | trim_text) ~ '__' ~ (Model | trim_text)) if
          (Model | trim_text) else none) or omit }}
      - field: infrahub_location
        expression: >-
          {{ omit if _row.get('Rack') is unknown or _row.get('Site') is unknown or ((Rack | trim_text)
          and not (Site | trim_text)) else (((Site | trim_text) ~ '__' ~ (Rack | trim_text)) if (Rack
          | trim_text) else (Site | trim_text)) or omit }}
      - field: infrahub_platform
        expression: "{{ omit if _row.get('OS') is unknown else (OS | trim_text) }}"
    fields:
      - {name: name, mapping: Hostname}
      - {name: serial, mapping: Serial Number}
      - {name: status, mapping: infrahub_status}
      - {name: comments, mapping: Notes}
      - {name: role, mapping: infrahub_role, reference: DcimDeviceRole}
      - {name: device_type, mapping: infrahub_device_type, reference: DcimDeviceType}
      - {name: location, mapping: infrahub_location, reference: LocationHosting}
      - {name: platform, mapping: infrahub_platform, reference: DcimPlatform}
