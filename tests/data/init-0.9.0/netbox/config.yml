# Written by `apply-ledger init`. Review it, above all the comments that start with "Guess".
# `apply-ledger doctor --config-file FILE` reports what it leaves out. Tokens come from the environment.
name: netbox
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

  - name: DcimDeviceRole
    mapping: dcim.device-roles
    identifiers: [name]
    fields:
      - {name: name, mapping: name, qualify: true}

  - name: AcmeDevice
    mapping: dcim.devices
    identifiers: [name]
    transforms:
      - field: infrahub_name
        expression: >-
          {{ name or (site.name ~ '/' ~ rack.name ~ '/U' ~ '%g' % position ~ ' ' ~ face.value if rack
          and position and face else 'device-' ~ id) }}
    fields:
      - {name: name, mapping: infrahub_name, qualify: true}
      - {name: role, mapping: role.slug}
      - {name: tier, mapping: custom_fields.tier}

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
        expression: "{{ 'site-' ~ site.name if site else 'global' }}"
    fields:
      - {name: name, mapping: infrahub_name}

  - name: AcmeVLAN
    mapping: ipam.vlans
    identifiers: [name]
    transforms:
      - field: qualified_name  # For a row that shares its name with another one.
        expression: "{{ (group.name if group else site.name if site else 'global') ~ '/' ~ name }}"
      - field: infrahub_vlan_group
        expression: "{{ group or ('site-' ~ site.name if site else 'global') }}"
    fields:
      - {name: name, mapping: name, qualify: qualified_name}
      - {name: vlan_group, mapping: infrahub_vlan_group, reference: AcmeVLANGroup}
      - {name: site, mapping: site, reference: AcmeSite}
