# Written by `apply-ledger init`. Review it, above all the comments that start with "Guess".
# `apply-ledger doctor --config-file FILE` reports what it leaves out. Tokens come from the environment.
name: nautobot
source:
  name: nautobot
  settings:
    url: https://nautobot.example.com
destination:
  name: infrahub
  settings:
    url: https://infrahub.example.com

# Ignore the objects that only Infrahub has, unless this source had them before.
ignore_unclaimed: true

schema_mapping:
  - name: DcimLocation
    mapping: dcim.locations
    identifiers: [name]
    filters:
      - {field: location_type.name, operation: in, value: [Region]}
    fields:
      - {name: name, mapping: name, qualify: true}
      - {name: slug, mapping: slug}
      - {name: location_type, mapping: location_type.name}

  - name: AcmeSite
    mapping: dcim.locations
    identifiers: [name]
    filters:
      - {field: location_type.name, operation: in, value: [Site]}
    fields:
      - {name: name, mapping: name, qualify: true}
      - {name: slug, mapping: slug}
      - {name: location_type, mapping: location_type.name}

  - name: AcmeDevice
    mapping: dcim.devices
    identifiers: [name]
    transforms:
      - field: infrahub_name
        expression: >-
          {{ name or (location.name ~ '/' ~ rack.name ~ '/U' ~ '%g' % position ~ ' ' ~ face.value if
          rack and position and face else 'device-' ~ id) }}
    fields:
      - {name: name, mapping: infrahub_name, qualify: true}
      - {name: role, mapping: role.name, values: {Core: core}}
      - {name: slug, mapping: slug}
      - {name: tier, mapping: custom_fields.tier}

  - name: AcmeVLANGroup
    mapping: ipam.vlan-groups
    identifiers: [name]
    fields:
      - {name: name, mapping: name, qualify: true}
      - {name: slug, mapping: slug}

  # Guess: placeholders, because each AcmeVLAN needs a vlan_group.
  - name: AcmeVLANGroup
    mapping: ipam.vlans
    identifiers: [name]
    filters:
      - {field: vlan_group, operation: is_empty}
    transforms:
      - field: infrahub_name
        expression: "{{ 'site-' ~ locations | map(attribute='name') | min if locations else 'global' }}"
    fields:
      - {name: name, mapping: infrahub_name}

  - name: AcmeVLAN
    mapping: ipam.vlans
    identifiers: [name]
    transforms:
      - field: qualified_name  # For a row that shares its name with another one.
        expression: >-
          {{ (vlan_group.name if vlan_group else locations | map(attribute='name') | min | default('global'))
          ~ '/' ~ name }}
      - field: infrahub_vlan_group
        expression: "{{ vlan_group or ('site-' ~ locations | map(attribute='name') | min if locations else 'global') }}"
      # Only peers of the listed types fit.
      - field: infrahub_locations_site
        expression: "{{ locations | selectattr('location_type.id', 'in', [1]) | list }}"
    fields:
      - {name: name, mapping: name, qualify: qualified_name}
      - {name: slug, mapping: slug}
      - {name: vlan_group, mapping: infrahub_vlan_group, reference: AcmeVLANGroup}
      - {name: locations_site, mapping: infrahub_locations_site, reference: AcmeSite}
