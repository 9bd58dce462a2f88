# Written by `apply-ledger init`. Review it, above all the comments that start with "Guess".
# `apply-ledger doctor --config-file FILE` reports what it leaves out. Tokens come from the environment.
name: from-netbox
source:
  name: netbox
  settings:
    url: https://netbox.example.com
destination:
  name: infrahub
  settings:
    url: https://infrahub.example.com

# Ignore the objects that only Infrahub has, unless this source had them before.
ignore_unclaimed: true

schema_mapping:
  - name: AcmeSite
    mapping: dcim.sites
    identifiers: [name]
    fields:
      - {name: name, mapping: name, qualify: true}
      - {name: status, mapping: status.value}

  - name: AcmeRack
    mapping: dcim.racks
    identifiers: [name]
    transforms:
      # Qualified, for a row that shares its name with another one.
      - field: qualified_name
        expression: "{{ site.slug ~ '/' ~ name }}"
    fields:
      - {name: name, mapping: name, qualify: qualified_name}

  - name: AcmeDevice
    mapping: dcim.devices
    identifiers: [name]
    transforms:
      - field: infrahub_name
        expression: "{{ name or 'device-' ~ id }}"
      # Qualified, for a row that shares its name with another one.
      - field: qualified_name
        expression: "{{ name ~ ' (' ~ site.slug ~ ')' }}"
      # Guess: it is the rack position in U. The schema states no unit.
      - field: infrahub_position
        expression: "{{ none if position is none else position | string }}"
    fields:
      - {name: name, mapping: infrahub_name, qualify: qualified_name}
      - {name: position, mapping: infrahub_position}

  - name: AcmeVLANGroup
    mapping: ipam.vlan-groups
    identifiers: [name]
    fields:
      - {name: name, mapping: name, qualify: true}

  # Guess: placeholders, because each AcmeVLAN needs a vlan_group.
  - name: AcmeVLANGroup
    mapping: ipam.vlans
    identifiers: [name]
    filters:
      - {field: group, operation: is_empty}
    transforms:
      - field: infrahub_name
        expression: "{{ 'site-' ~ site.slug if site else 'global' }}"
    fields:
      - {name: name, mapping: infrahub_name}

  - name: AcmeVLAN
    mapping: ipam.vlans
    identifiers: [name]
    transforms:
      # Qualified, for a row that shares its name with another one.
      - field: qualified_name
        expression: "{{ (group.slug if group else site.slug if site else 'global') ~ '/' ~ name }}"
      - field: infrahub_vlan_group
        expression: "{{ group or ('site-' ~ site.slug if site else 'global') }}"
    fields:
      - {name: name, mapping: name, qualify: qualified_name}
      - {name: vlan_group, mapping: infrahub_vlan_group, reference: AcmeVLANGroup}

  - name: AcmeCable
    mapping: dcim.cables
    identifiers: [name]
    transforms:
      - field: infrahub_name
        expression: "{{ label or '#' ~ id }}"
    fields:
      - {name: name, mapping: infrahub_name, qualify: true}
