# What scaffolding knows about NetBox 4. See Catalog in catalog.py. Other endpoints and columns are matched by name.
# Keep the synthetic names in step with nautobot.yml.
title: NetBox
prefix: netbox
foreign_endpoints: {extras.statuses: Nautobot}

ignored_endpoints: [core.*, users.*, extras.*, dcim.connected-device, dcim.cable-terminations,
                    dcim.module-type-profiles, "*[-._/]log", "*[-._/]logs", "*[-._/]users"]
# Config contexts are free-form, and often hold secrets.
ignored_columns: [id, url, display, display_url, slug, created, last_updated, _*, "*_count", count_*, family, children,
                  scope_type, scope_id, assigned_object_*, termination_type, termination_id, "termination_[az]", cable,
                  cable_end, link_peers*, members, connected_endpoints*, config_context, local_context_data,
                  mac_addresses, bridge_interfaces, nat_outside, allocated_vcpus, allocated_memory, allocated_disk,
                  utilization, tagged_items, total_vlan_ids, front_ports, rear_ports, installed_module,
                  is_*_compatible, l2vpn_termination, wireless_link, object_id]
counted_columns: [rear_ports]
withheld: [extras.config-contexts, extras.config-templates, extras.image-attachments, extras.journal-entries,
           local_context_data]
# A plug-in can hold anything, such as configuration backups with their keys. Contacts are personal data.
on_request: [plugins.*, tenancy.contact*]
rarely_used_columns: ["*:rf_*", "*:tx_power", "*:wireless_lans", "*:poe_*", "*:cooling_*", "*:channel*", "*:qinq_*",
                     "*:vlan_translation_policy", "*:*_image", "*-templates:*"]
owners: [device, virtual_machine, device_type, power_panel, circuit, virtual_circuit, provider, site, manufacturer]

# Default column definitions. They apply to any table that does not define the column itself.
columns:
  slug: {derived: true, as_text: {current: [$name, name]}}  # Nautobot may have filled the attribute with names.
  description: {type: text}
  comments: {type: longtext}
  serial: {}
  asset_tag: {}
  mtu: {type: integer}
  prefix: {type: network}
  tags: {peers: [extras.tags], many: true}
  tenant: {peers: [tenancy.tenants], fields: [organization, owner]}
  manufacturer: {peers: [dcim.manufacturers]}
  platform: {peers: [dcim.platforms]}
  provider: {peers: [circuits.providers]}
  rir: {peers: [ipam.rirs]}
  rack: {peers: [dcim.racks], fields: [location]}
  location: {peers: [dcim.locations], fields: [parent, room, row]}
  site: {peers: [dcim.sites], fields: [location, parent]}
  scope: &scope
    peers: [dcim.sites, dcim.locations, dcim.regions, dcim.site-groups]
    peer_type: scope_type
    fields: [site, location]
  device: {peers: [dcim.devices]}
  device_type: {peers: [dcim.device-types], fields: [model, type]}
  primary_ip: {peers: [ipam.ip-addresses], derived: true, repeats: [primary_ip4, primary_ip6]}
  primary_ip4: &primary {peers: [ipam.ip-addresses], needs_exact_field: true}  # A device can have both.
  primary_ip6: *primary
  oob_ip: {peers: [ipam.ip-addresses]}
  vrf: {peers: [ipam.vrfs], fields: [ip_namespace]}
  vlan: {peers: [ipam.vlans]}
  untagged_vlan: {peers: [ipam.vlans]}
  tagged_vlans: {peers: [ipam.vlans], many: true}
  mode: {choices: [access, tagged, tagged-all, q-in-q], fields: [l2_mode, switchport_mode]}
  type: {choices: [], fields: [port_type, interface_type]}
  u_height: {quantity: height, unit: U, is_usual_unit: true, fractional: true}
  weight: {quantity: weight, unit_column: weight_unit.value, fractional: true}
  max_weight: {quantity: weight, unit_column: weight_unit.value}
  weight_unit: {choices: [kg, g, lb, oz]}
  outer_unit: {choices: [mm, in]}
  outer_width: &outer {quantity: length, unit_column: outer_unit.value}
  outer_height: *outer
  outer_depth: *outer

tables:
  - {name: tag, endpoint: extras.tags, columns: {name, description}}
  - name: tenant group
    endpoint: tenancy.tenant-groups
    namespace: Organization
    columns: {name, slug, description, parent: {peers: [tenancy.tenant-groups], fields: [parent_group]}}
  - name: tenant
    endpoint: tenancy.tenants
    namespace: Organization
    key: [name]
    columns: {name, slug, description, tags, group: {peers: [tenancy.tenant-groups], fields: [tenant_group]}}
  - {name: manufacturer, endpoint: dcim.manufacturers, columns: {name, slug, description, tags}}
  - {name: provider, endpoint: circuits.providers, columns: {name, slug, description, tags}}
  - {name: rir, endpoint: ipam.rirs, columns: {name, slug, description, is_private, tags}}
  - {name: asn, endpoint: ipam.asns, key: [asn], columns: {asn: {fields: [number]}, description, rir, tenant, tags}}

  - name: contact assignment
    endpoint: tenancy.contact-assignments
    columns:
      object:
        peer_type: object_type
        peers: [dcim.regions, dcim.site-groups, dcim.sites, dcim.locations, dcim.racks, dcim.devices, dcim.manufacturers,
                dcim.power-panels, tenancy.tenants, circuits.providers, circuits.circuits, virtualization.clusters,
                virtualization.virtual-machines]

  # Where sites and regions share a key, the earlier table keeps its names.
  - name: site
    endpoint: dcim.sites
    is_location: true
    guesses: [location]
    qualified: {current: ["(region.name ~ '/' if region else '') ~ $name"]}
    columns:
      {name, slug, description, facility, time_zone, tenant, tags, physical_address: {fields: [address]},
       status: {choices: [planned, staging, active, decommissioning, retired]},
       region: {peers: [dcim.regions], fields: [parent]}, group: {peers: [dcim.site-groups], fields: [site_group]},
       asns: {peers: [ipam.asns], many: true}}
  - name: region
    endpoint: dcim.regions
    is_location: true
    key: [name]
    qualified: {current: ["(parent.name ~ '/' if parent else '') ~ $name"]}
    columns: {name, slug, description, tags, parent: {peers: [dcim.regions]}}
  - {name: site group, endpoint: dcim.site-groups, columns: {name, slug, description, tags}}
  - name: location
    endpoint: dcim.locations
    qualified: {current: ["site.name ~ '/' ~ $name"], former: ["site.slug ~ '/' ~ $name"]}
    columns:
      {name, slug, description, parent: {peers: [dcim.locations]}, site, tenant, tags,
       status: {choices: [planned, staging, active, decommissioning, retired]}}
  - {name: rack role, endpoint: dcim.rack-roles, columns: {name, slug, description, color}}
  - name: rack
    endpoint: dcim.racks
    qualified:
      current:
        - "site.name ~ '/' ~ $name"
        - "site.name ~ '/' ~ (location.name ~ '/' if location else '') ~ $name"
        - "(location or site).name ~ '/' ~ $name"
      former: ["site.slug ~ '/' ~ $name", "site.slug ~ '/' ~ (location.slug ~ '/' if location else '') ~ $name"]
    columns:
      {name, description, facility_id, serial, asset_tag, weight, max_weight, location, site, tenant, tags,
       u_height: {quantity: height, unit: U, is_usual_unit: true}, outer_width, outer_height, outer_depth,
       width: {choices: [], quantity: length, unit: in, is_usual_unit: true},
       mounting_depth: {quantity: length, unit: mm},
       status: {choices: [reserved, available, planned, active, deprecated]},
       role: {peers: [dcim.rack-roles], choices: [], fields: [rack_role]}}

  - name: platform
    endpoint: dcim.platforms
    key: [name]
    qualified: {current: ["(manufacturer.name ~ ' ' if manufacturer else '') ~ $name"]}
    columns: {name, slug, description, manufacturer, tags}
  - name: device type
    endpoint: dcim.device-types
    key: [model]
    qualified: {current: ["manufacturer.name ~ ' ' ~ $name"]}
    columns:
      {model: {fields: [name]}, slug, description, part_number, u_height, is_full_depth, weight, manufacturer, tags,
       weight_unit: {choices: [kg, g, lb, oz]}, default_platform: {peers: [dcim.platforms], fields: [platform]}}
  - {name: device role, endpoint: dcim.device-roles, columns: {name, slug, description, color}}
  - {name: virtual chassis, endpoint: dcim.virtual-chassis, columns: {name, description, domain, tags}}
  - name: device
    endpoint: dcim.devices
    key: [name]
    unnamed:  # Its place: "DM-Akron/R1/U11 front".
      current:
        - >-
          $name or (site.name ~ '/' ~ rack.name ~ '/U' ~ '%g' % position ~ ' ' ~ face.value
          if rack and position and face else 'device-' ~ id)
        - >-
          $name or ((location or site).name ~ '/' ~ rack.name ~ '/U' ~ '%g' % position ~ ' ' ~ face.value
          if rack and position and face else 'device-' ~ id)
      former: ["$name or 'device-' ~ id"]
    qualified:
      current: ["$name and $name ~ ' (' ~ site.name ~ ')'", "$name and $name ~ ' (' ~ (location or site).name ~ ')'"]
      former: ["$name ~ ' (' ~ site.slug ~ ')'"]
    columns:
      {name, description, serial, asset_tag, device_type, platform, rack, location, site, primary_ip, tenant, tags,
       manufacturer: {value: device_type.manufacturer, peers: [dcim.manufacturers], derived: true},
       position: {quantity: rack position, unit: U, is_usual_unit: true, fractional: true,
                  fields: [rack_position, rack_unit]},
       face: {choices: [front, rear]},
       status: {choices: [offline, active, planned, staged, failed, inventory, decommissioning]},
       role: {peers: [dcim.device-roles], choices: [], fields: [device_role, function]},
       virtual_chassis: {peers: [dcim.virtual-chassis]}, parent_device: {peers: [dcim.devices], derived: true}}

  - name: vlan group
    endpoint: ipam.vlan-groups
    columns:
      {name, slug, description, tenant, tags,
       scope: {<<: *scope, peers: [dcim.sites, dcim.locations, dcim.regions, dcim.site-groups, dcim.racks,
                                   virtualization.clusters, virtualization.cluster-groups]}}
  - {name: ipam role, endpoint: ipam.roles, columns: {name, slug, description}}
  - name: vlan
    endpoint: ipam.vlans
    key: [name]
    qualified:
      current:
        - "(group.name if group else site.name if site else 'global') ~ '/' ~ $name"
        - "(group.name if group else site.name if site else 'global') ~ '/' ~ vid ~ ' ' ~ $name"
      former:
        - "(group.slug if group else site.slug if site else 'global') ~ '/' ~ $name"
        - "(group.slug if group else site.slug if site else 'global') ~ '/' ~ vid ~ ' ' ~ $name"
    columns:
      {name, vid: {fields: [number]}, description, tenant, tags,
       status: {choices: [active, reserved, deprecated]}, role: &ipam_role {peers: [ipam.roles], choices: []},
       group: {peers: [ipam.vlan-groups], fields: [vlan_group, l2domain, vlan_domain, domain],
               placeholder: {current: ["'site-' ~ site.name if site else 'global'"],
                             former: ["'site-' ~ site.slug if site else 'global'"]},
               placeholder_site: {link: site, names: ["'site-' ~ name", "'site-' ~ slug"]}},
       site: {peers: [dcim.sites], fields: [location, vlan_group, l2domain, vlan_domain, domain]}}

  - name: lag interface
    endpoint: dcim.interfaces
    where: {column: type.value, values: [lag], labels: [Link Aggregation Group (LAG)]}
    guesses: [lag interface l3, virtual interface]
    shares_kind: true
    columns:
      <<: &interface
        {name, device, label, description, type, enabled, mgmt_only, mtu, mac_address, mode, untagged_vlan,
         tagged_vlans, tags, speed: {quantity: speed, unit: kbps}, vrf: {peers: [ipam.vrfs]},
         status: &enabled {value: "'active' if enabled else 'disabled'", choices: [active, disabled], derived: true,
                           repeats: [enabled], fields: [admin_status, admin_state]},
         parent: {peers: [dcim.interfaces], fields: [parent_interface]}}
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
  - name: front port
    endpoint: dcim.front-ports
    columns:
      <<: *port
      # NetBox 4.5 replaced rear_port by a list.
      rear_port: &rear_port
        value: "rear_port if rear_port is defined else {'id': rear_ports[0].rear_port} if rear_ports else none"
        peers: [dcim.rear-ports]
      rear_port_position: &rear_port_position
        type: integer
        value: >-
          rear_port_position if rear_port is defined else rear_ports[0].rear_port_position if rear_ports else none
  - name: front port template
    endpoint: dcim.front-port-templates
    columns: {rear_port: {<<: *rear_port, peers: [dcim.rear-port-templates]}, rear_port_position: *rear_port_position}

  - name: cluster
    endpoint: virtualization.clusters
    key: [name]
    columns:
      {name, description, scope, tenant, tags,
       status: {choices: [planned, staging, active, decommissioning, offline]},
       type: {peers: [virtualization.cluster-types], choices: [], fields: [cluster_type, technology]},
       group: {peers: [virtualization.cluster-groups], fields: [cluster_group]}}
  - name: virtual machine
    endpoint: virtualization.virtual-machines
    key: [name]
    guesses: [virtual device]
    qualified: {current: ["$name ~ ' (' ~ (cluster.name if cluster else 'VM') ~ ')'"]}
    columns:
      {name, description, platform, primary_ip, tenant, tags, vcpus: {fractional: true},
       memory: {quantity: memory, unit: MB}, disk: {quantity: storage, unit: MB},
       status: {choices: [offline, active, planned, staged, failed, decommissioning, paused]},
       role: {peers: [dcim.device-roles], choices: []}, site: {peers: [dcim.sites], fields: [location]},
       device: {peers: [dcim.devices], fields: [host]}, cluster: {peers: [virtualization.clusters], fields: [host]}}
  - name: vm interface
    endpoint: virtualization.interfaces
    shares_kind: true
    columns:
      {name, description, enabled, mtu, mac_address, mode, untagged_vlan, tagged_vlans, tags, status: *enabled,
       virtual_machine: {peers: [virtualization.virtual-machines], fields: [device, vm]}}

  - {name: route target, endpoint: ipam.route-targets, columns: {name, description, tenant, tags}}
  # Addresses are unique within a VRF in NetBox, and within a namespace in Infrahub.
  - {name: namespace, endpoint: ipam.vrfs, columns: {name}}
  - name: vrf
    endpoint: ipam.vrfs
    key: [name]
    columns:
      {name, description, rd, enforce_unique, tenant, tags,
       namespace: {value: "{'id': id, 'url': url}", peers: [ipam.vrfs], fields: [ip_namespace], derived: true},
       import_targets: {peers: [ipam.route-targets], many: true},
       export_targets: {peers: [ipam.route-targets], many: true}}
  - name: aggregate
    endpoint: ipam.aggregates
    key: [prefix]
    columns: {prefix, description, date_added: {type: datetime}, rir, tenant, tags}
  - name: prefix
    endpoint: ipam.prefixes
    generic: BuiltinIPPrefix
    key: [ip_namespace, prefix]
    columns:
      {prefix: {type: network, fields: [network, cidr]}, description, is_pool, vrf, scope, vlan, tenant, tags, role: *ipam_role,
       status: {choices: [container, active, reserved, deprecated]}}
  - name: ip range
    endpoint: ipam.ip-ranges
    columns:
      {start_address: {type: host}, end_address: {type: host}, description, vrf, tenant, tags, role: *ipam_role,
       status: {choices: [active, reserved, deprecated]}}
  - name: ip address
    endpoint: ipam.ip-addresses
    generic: BuiltinIPAddress
    key: [ip_namespace, address]
    columns:
      {address: {type: host, fields: [ip]}, description, dns_name, vrf, tenant, tags,
       status: {choices: [active, reserved, deprecated, dhcp, slaac]},
       role: {choices: [loopback, secondary, anycast, vip, vrrp, hsrp, glbp, carp]},
       assigned_object: {peers: [dcim.interfaces, virtualization.interfaces], peer_type: assigned_object_type,
                         fields: [interface, port, assigned_to]}}

  - {name: circuit type, endpoint: circuits.circuit-types, columns: {name, slug, description}}
  - name: circuit
    endpoint: circuits.circuits
    key: [cid]
    qualified: {current: ["provider.name ~ '/' ~ $name"], former: ["provider.slug ~ '/' ~ $name"]}
    columns:
      {cid: {fields: [name]}, description, provider, tenant, tags, commit_rate: {quantity: speed, unit: kbps},
       distance: {quantity: length, unit_column: distance_unit.value, fractional: true},
       status: {choices: [planned, provisioning, active, offline, deprovisioning, decommissioned]},
       type: {peers: [circuits.circuit-types], choices: [], fields: [circuit_type]}}
  - name: circuit termination
    endpoint: circuits.circuit-terminations
    key: [circuit, term_side]
    columns:
      {description, xconnect_id, tags, circuit: {peers: [circuits.circuits]},
       term_side: {value: term_side, choices: [A, Z], fields: [side, name]},
       port_speed: {quantity: speed, unit: kbps}, upstream_speed: {quantity: speed, unit: kbps},
       termination: {peers: [dcim.sites, dcim.locations, dcim.regions, dcim.site-groups, circuits.provider-networks],
                     peer_type: termination_type, fields: [location, site]}}
  - name: cable
    endpoint: dcim.cables
    key: [label]
    unnamed:  # Its ends, sorted: "EC-1001:A <-> rtr01:Gi0/0/1".
      current:
        - >-
          $name or
          [a_terminations and [a_terminations[0].object.get('device', {}).get('name'),
          a_terminations[0].object.get('circuit', {}).get('cid'), a_terminations[0].object.get('name'),
          a_terminations[0].object.get('term_side')] | select | join(':'),
          b_terminations and [b_terminations[0].object.get('device', {}).get('name'),
          b_terminations[0].object.get('circuit', {}).get('cid'), b_terminations[0].object.get('name'),
          b_terminations[0].object.get('term_side')] | select | join(':')]
          | select | sort | join(' <-> ') or '#' ~ id
      former: ["$name or '#' ~ id"]
    columns:
      {label: {type: text, fields: [name]}, description, tenant, tags,
       color: {value: color, is_open_ended: true,
               choices: [aa1409, f44336, e91e63, ffe4e1, ff66ff, 9c27b0, 673ab7, 3f51b5, 2196f3, 03a9f4, 00bcd4, "009688",
                         00ffff, 2f6a31, 4caf50, 8bc34a, cddc39, ffeb3b, ffc107, ff9800, ff5722, "795548", c0c0c0,
                         9e9e9e, 607d8b, "111111", ffffff]},
       type: {value: type, fields: [cable_type],
              choices: [cat3, cat5, cat5e, cat6, cat6a, cat7, cat7a, cat8, mrj21-trunk, dac-active, dac-passive, coaxial,
                        mmf, mmf-om1, mmf-om2, mmf-om3, mmf-om4, mmf-om5, smf, smf-os1, smf-os2, aoc, power, usb]},
       status: {choices: [connected, planned, decommissioning]},
       length: {quantity: length, unit_column: length_unit.value, fractional: true},
       length_unit: {choices: [km, m, cm, mi, ft, in]},
       terminations: {value: a_terminations + b_terminations, fields: [connected_endpoints, endpoints, ends], derived: true,
                      repeats: [a_terminations, b_terminations],
                      <<: &ends {many: true, peer_type: object_type,
                                 peers: [dcim.interfaces, dcim.front-ports, dcim.rear-ports, dcim.console-ports,
                                         dcim.console-server-ports, dcim.power-ports, dcim.power-outlets,
                                         dcim.power-feeds, circuits.circuit-terminations]}},
       a_terminations: {<<: *ends, fields: [a_end, side_a, endpoint_a, interface_a]},
       b_terminations: {<<: *ends, fields: [b_end, side_b, endpoint_b, interface_b, z_end, side_z]}}

# The CSV exports have the text of the web page. The headings below are the default view, which "All Data" includes.
exports:
  misleading: [Devices, Interfaces, Racks, Prefixes, VLANs, Circuits, VMs, Children]  # These are counts.
  files:
    sites:
      headings: [[Name, Status, Facility, Region, Group, Tenant, Description]]
    racks:
      headings: [[Name, Site, Status, Facility ID, Height, Devices, Space]]
      suffixed_name: &suffixed ".+ [(].+[)]$"  # With its facility ID.
      scoped_name: [Name, Site]
      cells: {Height: "($cell | string).removesuffix('U')"}
    devices:
      headings: [[Name, Status, Tenant, Site, Location, Rack, Role, Manufacturer, Type, IP Address]]
      suffixed_name: *suffixed  # With its asset tag.
      cells:
        Name: >-
          '' if $cell == 'Unnamed device' else $cell | replace('&lt;', '<') | replace('&gt;', '>')
          | replace('&quot;', '"') | replace('&#x27;', "'") | replace('&amp;', '&')
        U Height: "$cell | float | round(0, 'ceil') | int if $cell else ''"  # Infrahub stores only whole numbers.
      peer_numbers: {U Height: [device type, U]}
      links: {Rack: {to: racks, within: Site}}
    interfaces:
      headings: [[Name, Device, Label, Enabled, Type, Description]]
      suffixed_name: *suffixed  # With its label.
      aliases: {Primary MAC: [mac address]}
      misleading: [MAC Addresses, IP Addresses]  # A port can have several MACs, and an address here lacks its VRF.
      links: {Device: {to: devices}, VRF: {to: vrfs}}
    vrfs:
      suffixed_name: ".+ [(][^ ]+:[0-9]+[)]$"  # With its route distinguisher.
      has_global_names: true
    prefixes:
      headings: [[Prefix, Status, Children, VRF, Utilization]]
      links: {VRF: {to: vrfs}}
    ip addresses:
      headings: [[IP Address, VRF, Assigned]]
      aliases: {Parent: [device]}
      links: {VRF: {to: vrfs}, Parent: {to: devices}, Interface: {to: interfaces, within: Parent}}
    cables:
      headings: [[ID, Label, Termination A, Termination B, Status, Type]]
      aliases: {Color Name: [color]}
      misleading: [Color]  # It has a code such as #f44336.
      cells:
        Type: >-
          {'Direct Attach Copper (Active)': 'dac-active', 'Direct Attach Copper (Passive)': 'dac-passive',
          'Active Optical Cabling (AOC)': 'aoc'}.get($cell, $cell) | replace('Multimode Fiber', 'mmf')
          | replace('Single-mode Fiber', 'smf') | replace(' (', '_') | replace(')', '')
      links:
        Device A: {to: devices}
        Device B: {to: devices}
        Termination A: {to: interfaces, within: Device A}
        Termination B: {to: interfaces, within: Device B}
