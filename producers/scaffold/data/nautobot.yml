# What scaffolding knows about Nautobot 2 and 3. See Catalog in catalog.py. Other endpoints and columns are matched by
# name. Keep the synthetic names in step with netbox.yml. The lower-case names match NetBox's former, slug-based names.
title: Nautobot
prefix: nautobot

ignored_endpoints: [users.*, extras.*, ui.*, dcim.connected-device, "*-connections", dcim.location-types,
                    "*-assignments", ipam.ip-address-to-interface, dcim.cables-to-cable-terminations,
                    apps.*, data-validation.*, "*[-._/]log", "*[-._/]logs", "*[-._/]users"]
ignored_columns: [id, url, display, object_type, natural_slug, notes_url, created, last_updated, "*_count", tree_depth,
                  tagged_items, content_types, cable, cable_peer*, connected_endpoint*, ip_addresses,
                  "termination_[ab]*", circuit_termination_*, host, mask_length, ip_version, network, broadcast,
                  prefix_length, nat_outside_list, prefixes, config_context, local_config_context_*]
counted_columns: [termination_a, termination_b]
withheld: [extras.config-contexts, extras.image-attachments, extras.notes, extras.relationship-associations,
           local_config_context_data]
# An app can hold anything, such as configuration backups with their keys. Contacts are personal data.
on_request: [plugins.*, extras.contact*, extras.team*]
rarely_used_columns: ["*:breakout_*", "*:*_image", "*:*_image_files", "*-templates:*", "*:contact_*", "*:*_contact"]
owners: [device, virtual_machine, device_type, power_panel, circuit, provider, location, manufacturer]

# Default column definitions. They apply to any table that does not define the column itself.
columns:
  description: {type: text}
  comments: {type: longtext}
  serial: {}
  asset_tag: {}
  mtu: {type: integer}
  location_type: {peers: [dcim.location-types], choices: []}
  u_height: {quantity: height, unit: U, is_usual_unit: true}
  outer_width: &outer {quantity: length, unit_column: outer_unit.value}
  outer_depth: *outer
  tags: {peers: [extras.tags], many: true}
  status: {peers: [extras.statuses], choices: [], as_text: {current: ["$name and $name | lower"], former: [$name]}}
  latitude: &decimal  # Nautobot sends "41.500000" where NetBox sends 41.5.
    as_text: {current: ["$name and ($name | float | string).removesuffix('.0')"], former: [$name]}
  longitude: *decimal
  role: {peers: [extras.roles], choices: []}
  tenant: {peers: [tenancy.tenants], fields: [organization, owner]}
  manufacturer: {peers: [dcim.manufacturers]}
  platform: {peers: [dcim.platforms]}
  provider: {peers: [circuits.providers]}
  location: {peers: [dcim.locations], peer_type: location.location_type.id, fields: [site, parent, scope]}
  locations: &locations {peers: [dcim.locations], peer_type: location_type.id, many: true, fields: [site, scope]}
  device: {peers: [dcim.devices], required: true}  # Only the ports of a spare module have none.
  primary_ip: {value: primary_ip4 or primary_ip6, peers: [ipam.ip-addresses], derived: true,
               repeats: [primary_ip4, primary_ip6]}
  admin_status: {value: "'up' if enabled else 'down'", choices: [up, down], derived: true, repeats: [enabled],
                 fields: [status, admin_state]}
  primary_ip4: &primary {peers: [ipam.ip-addresses], needs_exact_field: true}  # A device can have both.
  primary_ip6: *primary
  nat_inside: {peers: [ipam.ip-addresses]}
  namespace: {peers: [ipam.namespaces], fields: [ip_namespace]}
  untagged_vlan: {peers: [ipam.vlans]}
  tagged_vlans: {peers: [ipam.vlans], many: true}
  mode: {choices: [access, tagged, tagged-all], fields: [l2_mode, switchport_mode]}
  type: {choices: [], fields: [port_type, interface_type]}

tables:
  - {name: tag, endpoint: extras.tags, columns: {name, description}}
  - name: tenant group
    endpoint: tenancy.tenant-groups
    namespace: Organization
    columns: {name, description, parent: {peers: [tenancy.tenant-groups], fields: [parent_group]}}
  - name: tenant
    endpoint: tenancy.tenants
    namespace: Organization
    key: [name]
    columns: {name, description, tags, tenant_group: {peers: [tenancy.tenant-groups], fields: [group]}}
  - {name: manufacturer, endpoint: dcim.manufacturers, columns: {name, description}}
  - {name: provider, endpoint: circuits.providers, columns: {name, tags}}
  - {name: rir, endpoint: ipam.rirs, columns: {name, description, is_private}}
  - {name: contact, endpoint: extras.contacts, namespace: Tenancy, columns: {name}}  # As from NetBox.
  - {name: team, endpoint: extras.teams, namespace: Tenancy, columns: {name}}

  - name: location
    endpoint: dcim.locations
    per_location_type: true
    key: [name]
    guesses: [site, location]
    qualified: {current: ["(parent.name ~ '/' if parent else '') ~ $name"]}
    columns:
      {name, description, facility, time_zone, status, tenant, tags, physical_address: {fields: [address]},
       parent: {peers: [dcim.locations], peer_type: parent.location_type.id, fields: [region, site]}}
  - name: rack
    endpoint: dcim.racks
    qualified:
      current:
        - "location.name ~ '/' ~ $name"
        - "(location if location.location_type.name == 'Site' else location.parent).name ~ '/' ~ $name"
        - "('' if location.location_type.name == 'Site' else location.parent.name ~ '/') ~ location.name ~ '/' ~ $name"
        - "location.name ~ '/' ~ (rack_group.name ~ '/' if rack_group else '') ~ $name"
        - "location.name | lower | replace(' ', '-') ~ '/' ~ $name"
    columns:
      {name, facility_id, serial, asset_tag, u_height, outer_width, outer_depth, status, role, location, tenant, tags,
       width: {choices: [], quantity: length, unit: in, is_usual_unit: true}}

  - {name: platform, endpoint: dcim.platforms, key: [name], columns: {name, description, manufacturer}}
  - name: device type
    endpoint: dcim.device-types
    key: [model]
    qualified: {current: ["manufacturer.name ~ ' ' ~ $name"]}
    columns: {model: {fields: [name]}, part_number, u_height, is_full_depth, manufacturer, tags}
  - name: device role
    endpoint: extras.roles
    namespace: Dcim  # As from NetBox.
    where: {column: content_types, contains: dcim.device}
    columns: {name, description, color}
  - {name: virtual chassis, endpoint: dcim.virtual-chassis, columns: {name, domain, tags}}
  - name: device
    endpoint: dcim.devices
    key: [name]
    unnamed:  # Its place: "DM-Akron/R1/U11 front".
      current:
        - >-
          $name or (location.name ~ '/' ~ rack.name ~ '/U' ~ '%g' % position ~ ' ' ~ face.value
          if rack and position and face else 'device-' ~ id)
      former: ["$name or 'device-' ~ id"]
    qualified:
      current:
        - "$name and $name ~ ' (' ~ location.name ~ ')'"
        - "$name and $name ~ ' (' ~ location.name | lower | replace(' ', '-') ~ ')'"
      former: ["$name ~ ' (' ~ location.name ~ ')'"]
    columns:
      {name, serial, asset_tag, status, platform, rack: {peers: [dcim.racks], fields: [location]}, location,
       primary_ip, tenant, tags, device_type: {peers: [dcim.device-types], fields: [model, type]},
       role: {peers: [extras.roles], choices: [], fields: [function], new_field_names: [role, device_role, nautobot_role]},
       position: {quantity: rack position, unit: U, is_usual_unit: true, fields: [rack_position, rack_unit]},
       face: {choices: [front, rear]}, virtual_chassis: {peers: [dcim.virtual-chassis]}}

  - {name: vlan group, endpoint: ipam.vlan-groups, columns: {name, description, location}}
  - name: vlan
    endpoint: ipam.vlans
    key: [name]
    qualified:
      current:
        - >-
          (vlan_group.name if vlan_group else locations | map(attribute='name') | min | default('global'))
          ~ '/' ~ $name
        - >-
          (vlan_group.name if vlan_group else locations | map(attribute='name') | min | default('global'))
          ~ '/' ~ vid ~ ' ' ~ $name
        - >-
          (vlan_group.name if vlan_group else locations | map(attribute='name') | min | default('global'))
          | lower | replace(' ', '-') ~ '/' ~ $name
    columns:
      {name, vid: {fields: [number]}, description, status, role, tenant, tags,
       vlan_group: {peers: [ipam.vlan-groups], fields: [group, l2domain, vlan_domain, domain],
                    placeholder: {current: [
                      "'site-' ~ locations | map(attribute='name') | min if locations else 'global'",
                      "'site-' ~ locations | map(attribute='name') | min | lower | replace(' ', '-')
                       if locations else 'global'"]},
                    placeholder_site: {link: locations,
                                       names: ["'site-' ~ name", "'site-' ~ name | lower | replace(' ', '-')"]}},
       locations: {<<: *locations, fields: [site, scope, vlan_group, l2domain, vlan_domain, domain]}}

  - name: lag interface
    endpoint: dcim.interfaces
    where: {column: type.value, values: [lag]}
    guesses: [lag interface l3, virtual interface]
    shares_kind: true
    columns:
      <<: &interface
        {name, device, label, description, type, enabled, mgmt_only, mtu, mac_address, mode, untagged_vlan,
         tagged_vlans, role, tags, speed: {quantity: speed, unit: kbps}, vrf: {peers: [ipam.vrfs]}, status,
         admin_status, parent_interface: {peers: [dcim.interfaces]}, bridge: {peers: [dcim.interfaces]}}
      bundle_number:
        value: "name | select('in', '0123456789') | join | int(0)"
        fields: [lag_id, lag_number]
        guess: this number is taken from the digits in the interface's name
        derived: true
  - name: virtual interface
    endpoint: dcim.interfaces
    where: {column: type.value, values: [virtual, bridge]}
    guesses: [interface l3]
    shares_kind: true
    columns: *interface
  - name: physical interface
    endpoint: dcim.interfaces
    where: {column: type.value}
    guesses: [interface l3, interface l2]
    columns:
      <<: *interface
      lag: {peers: [dcim.interfaces], fields: [bundle], needs_exact_field: true}  # It can be on another member of a stack.
  - {name: console port, endpoint: dcim.console-ports, columns: &port {name, device, label, description, type, tags}}
  - {name: power port, endpoint: dcim.power-ports, columns: *port}
  - {name: power outlet, endpoint: dcim.power-outlets, columns: *port}
  - {name: rear port, endpoint: dcim.rear-ports, columns: *port}
  - {name: front port, endpoint: dcim.front-ports, columns: {<<: *port, rear_port: {peers: [dcim.rear-ports]}}}

  - name: cluster
    endpoint: virtualization.clusters
    key: [name]
    columns:
      {name, location, tenant, tags, cluster_group: {peers: [virtualization.cluster-groups], fields: [group]},
       cluster_type: {peers: [virtualization.cluster-types], choices: [], fields: [type, technology]}}
  - name: virtual machine
    endpoint: virtualization.virtual-machines
    key: [name]
    qualified: {current: ["$name ~ ' (' ~ cluster.name ~ ')'"]}
    columns:
      {name, status, role, platform, primary_ip, tenant, tags, vcpus: {type: integer},
       memory: {quantity: memory, unit: MB}, disk: {quantity: storage, unit: GB},
       cluster: {peers: [virtualization.clusters], fields: [host]}}
  - name: vm interface
    endpoint: virtualization.interfaces
    shares_kind: true
    columns:
      {name, description, enabled, mtu, mac_address, mode, untagged_vlan, tagged_vlans, status, admin_status, tags,
       virtual_machine: {peers: [virtualization.virtual-machines], fields: [device, vm]}}

  - {name: route target, endpoint: ipam.route-targets, columns: {name, description, tenant, tags}}
  - name: namespace
    endpoint: ipam.namespaces
    columns:
      # NetBox's global table goes to Infrahub's default namespace too.
      {name: {as_text: {current: ["'default' if $name == 'Global' else $name"], former: [$name]}}, description}
  - name: vrf
    endpoint: ipam.vrfs
    key: [name]
    qualified: {current: ["namespace.name ~ '/' ~ $name"]}
    columns:
      {name, description, rd, namespace, tenant, tags, import_targets: {peers: [ipam.route-targets], many: true},
       export_targets: {peers: [ipam.route-targets], many: true}}
  - name: prefix
    endpoint: ipam.prefixes
    generic: BuiltinIPPrefix
    key: [ip_namespace, prefix]
    columns:
      {prefix: {fields: [network, cidr]}, description, status, role, namespace, locations, tenant, tags,
       is_pool: {value: "type.value == 'pool'", derived: true}, parent: {derived: true},
       vlan: {peers: [ipam.vlans]}, vrfs: {peers: [ipam.vrfs], many: true}}
  - name: ip address
    endpoint: ipam.ip-addresses
    generic: BuiltinIPAddress
    key: [ip_namespace, address]
    columns:
      {address: {fields: [ip]}, description, dns_name, status, role, tenant, tags, parent: {derived: true},
       namespace: {value: parent.namespace, peers: [ipam.namespaces], fields: [ip_namespace]},
       interfaces: {value: interfaces + vm_interfaces, peers: [dcim.interfaces, virtualization.interfaces],
                    peer_type: object_type, many: true, fields: [port, assigned_to]}}

  - {name: circuit type, endpoint: circuits.circuit-types, columns: {name, description}}
  - name: circuit
    endpoint: circuits.circuits
    key: [cid]
    qualified: {current: ["provider.name ~ '/' ~ $name"]}
    columns:
      {cid: {fields: [name]}, description, status, provider, tenant, tags, commit_rate: {quantity: speed, unit: kbps},
       circuit_type: {peers: [circuits.circuit-types], choices: [], fields: [type]}}
  - name: circuit termination
    endpoint: circuits.circuit-terminations
    key: [circuit, term_side]
    columns:
      {description, xconnect_id, tags, circuit: {peers: [circuits.circuits]}, port_speed: {quantity: speed, unit: kbps},
       upstream_speed: {quantity: speed, unit: kbps},
       term_side: {value: term_side, choices: [A, Z], fields: [side, name]},
       location: {peers: [dcim.locations], fields: [site], required: true}}
  - name: cable
    endpoint: dcim.cables
    key: [label]
    unnamed:  # Its ends, sorted: "EC-1001:A <-> rtr01:Gi0/0/1".
      current:
        - >-
          $name or
          [[_row.get('termination_a.device.name'), _row.get('termination_a.circuit.cid'),
          _row.get('termination_a.name'), _row.get('termination_a.term_side')] | select | join(':'),
          [_row.get('termination_b.device.name'), _row.get('termination_b.circuit.cid'),
          _row.get('termination_b.name'), _row.get('termination_b.term_side')] | select | join(':')]
          | select | sort | join(' <-> ') or '#' ~ id
      former: ["$name or '#' ~ id"]
    columns:
      {label: {type: text, fields: [name]}, status, tags,
       color: {value: color, is_open_ended: true,
               choices: [aa1409, f44336, e91e63, ffe4e1, ff66ff, 9c27b0, 673ab7, 3f51b5, 2196f3, 03a9f4, 00bcd4, "009688",
                         00ffff, 2f6a31, 4caf50, 8bc34a, cddc39, ffeb3b, ffc107, ff9800, ff5722, "795548", c0c0c0,
                         9e9e9e, 607d8b, "111111", ffffff]},
       type: {fields: [cable_type],
              choices: [cat3, cat5, cat5e, cat6, cat6a, cat7, cat7a, cat8, mrj21-trunk, dac-active, dac-passive, coaxial,
                        mmf, mmf-om1, mmf-om2, mmf-om3, mmf-om4, mmf-om5, smf, smf-os1, smf-os2, aoc, power]},
       length: {quantity: length, unit_column: length_unit.value}, length_unit: {choices: [km, m, cm, mi, ft, in]},
       terminations: {value: "[termination_a, termination_b] | select | list", many: true, peer_type: object_type,
                      fields: [connected_endpoints, endpoints, ends],
                      peers: [dcim.interfaces, dcim.front-ports, dcim.rear-ports, dcim.console-ports, dcim.power-ports,
                              dcim.console-server-ports, dcim.power-outlets, dcim.power-feeds,
                              circuits.circuit-terminations]}}

# The CSV exports spell a link as the fields that identify its peer, such as location__name and location__parent__name.
exports:
  blanks: [NoObject, "NULL"]
  aliases:
    location__name: [site]
    device_type__model: [device type]
    device_type__manufacturer__name: [manufacturer]
    parent__namespace__name: [namespace]
  misleading: [display, natural_slug]  # These are never blank, and must not pass for a name or a label.
  places: {location__name: location__parent__name}
  files:
    locations:
      headings: [[name, location_type__name, status__name]]
      location_type: location_type__name
      places: {name: parent__name}
      misleading: [parent__name]  # It does not tell a region from a site.
    racks:
      headings: [[name, facility_id, u_height, location__name]]
      scoped_name: [name, location__name]
    devices:
      headings: [[name, device_type__model, status__name]]
      links: {rack__name: {to: racks, within: location__name}}
    cables:
      headings: [[termination_a_type, termination_a_id, termination_b_id, status__name]]
      cells: {terminations: "[termination_a_id, termination_b_id]"}
      aliases: {terminations: [terminations, connected endpoints, endpoints, ends], type: [cable type, type]}
      misleading: [cable_type__name]  # It is the layout of a breakout cable.
    objects:  # Any other export.
      headings: [[natural_slug, object_type], [status__name]]
