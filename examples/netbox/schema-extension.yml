# Written by `apply-ledger init`. It adds what the source has and the schema lacks, and removes nothing.
# Load it before the first sync, with `infrahubctl schema load FILE --wait 60`, and keep it with your schema.
version: "1.0"

nodes:
  - name: Tenant
    namespace: Organization
    label: Tenant
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: organizationtenant__tags}
  - name: Region
    namespace: Dcim
    label: Region
    inherit_from: [LocationGeneric, IpamVLANGroupScope, IpamPrefixScope]
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: comments, kind: TextArea, optional: true}
  - name: DeviceRole
    namespace: Dcim
    label: Device role
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: color, kind: Text, optional: true}
      - {name: vm_role, kind: Boolean, optional: true}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimdevicerole__tags}
  - name: CircuitType
    namespace: Circuits
    label: Circuit type
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: circuitscircuittype__tags}
  - name: ProviderNetwork
    namespace: Circuits
    label: Provider network
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [provider__name__value, name__value]
    uniqueness_constraints: [[provider, name__value]]
    include_in_menu: false
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: provider, peer: OrganizationProvider, kind: Parent, cardinality: one, optional: false, identifier: circuitsprovidernetwork__provider}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: circuitsprovidernetwork__tags}
  - name: MACAddress
    namespace: Dcim
    label: MAC address
    display_label: netbox_id__value
    order_by: [netbox_id__value]
    human_friendly_id: [netbox_id__value]
    uniqueness_constraints: [[netbox_id__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: netbox_id, kind: Number, optional: false, unique: true}
      - {name: mac_address, kind: Text, optional: true}
      - {name: is_primary, kind: Boolean, optional: true}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: assigned_object, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: dcimmacaddress__assigned_object}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimmacaddress__tags}
  - name: ClusterType
    namespace: Virtualization
    label: Cluster type
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: description, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
    relationships:
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: virtualizationclustertype__tags}

extensions:
  nodes:
    - kind: ClusterGeneric
      relationships:
        # Made optional, as the source can leave it empty. Always load this file with your schema.
        - {name: locations, peer: LocationGeneric, kind: Attribute, cardinality: many, identifier: clustergeneric__locationgeneric, direction: bidirectional, optional: true, min_count: 0}
    - kind: ClusterHosting
      attributes:
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: decommissioning}
            - {name: offline}
            - {name: staging}
      relationships:
        - {name: type, peer: VirtualizationClusterType, kind: Attribute, cardinality: one, optional: true, identifier: clusterhosting__type}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: clusterhosting__tenant}
    - kind: DcimCable
      attributes:
        - {name: description, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: decommissioning}
        # Adds choices to the existing ones.
        - name: cable_type
          kind: Dropdown
          optional: true
          choices:
            - {name: mmf}
            - {name: smf}
        # Adds choices to the existing ones.
        - name: color
          kind: Dropdown
          optional: true
          choices:
            - {name: ffffff}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: dcimcable__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcable__tags}
    - kind: DcimCircuit
      attributes:
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: decommissioned}
            - {name: deprovisioning}
            - {name: offline}
            - {name: planned}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuit__tenant}
        - {name: type, peer: CircuitsCircuitType, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuit__type}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcircuit__tags}
    - kind: DcimCircuitEndpoint
      attributes:
        - {name: mark_connected, kind: Boolean, optional: true}
        - {name: xconnect_id, kind: Text, optional: true}
        - {name: port_speed, kind: Number, optional: true, label: Port speed (kbps)}
        - {name: upstream_speed, kind: Number, optional: true, label: Upstream speed (kbps)}
      relationships:
        - {name: termination_provider_network, peer: CircuitsProviderNetwork, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuitendpoint__termination_provider_network}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcircuitendpoint__tags}
        # Made optional, as the source can leave it empty. Always load this file with your schema.
        - {name: location, peer: LocationHosting, kind: Attribute, cardinality: one, identifier: circuit_endpoint__location, direction: bidirectional, max_count: 1, optional: true, min_count: 0}
    - kind: DcimDevice
      attributes:
        # Custom field (multiselect).
        - {name: compliance, kind: List, optional: true}
        # Custom field (date).
        - {name: contract_end, kind: DateTime, optional: true}
        # Custom field (text).
        - {name: cost_center, kind: Text, optional: true}
        # Custom field (integer).
        - {name: power_budget, kind: Number, optional: true}
        # Custom field (select).
        - {name: support_tier, kind: Text, optional: true}
        - {name: asset_tag, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: failed}
            - {name: offline}
            - {name: staged}
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
            - {name: access-switch}
            - {name: application-server}
            - {name: database-server}
            - {name: distribution-switch}
            - {name: patch-panel}
            - {name: pdu}
            - {name: router}
      relationships:
        - {name: site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__site}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__tenant}
        # Custom field (object).
        - {name: backup_site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__backup_site}
        - {name: primary_ip4, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__primary_ip4}
        # The existing field role cannot hold every value of the source's role.
        - {name: device_role, peer: DcimDeviceRole, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__device_role}
        - {name: primary_ip6, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__primary_ip6}
        - {name: oob_ip, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__oob_ip}
    - kind: DcimDeviceType
      attributes:
        - {name: exclude_from_utilization, kind: Boolean, optional: true}
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimdevicetype__tags}
        - {name: default_platform, peer: DcimPlatform, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevicetype__default_platform}
    - kind: DcimPlatform
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimplatform__tags}
    - kind: InterfaceLag
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: mark_connected, kind: Boolean, optional: true}
        - {name: netbox_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacelag__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__vrf}
        - {name: parent, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__parent, direction: outbound}
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__lag, direction: outbound}
        - {name: primary_mac_address, peer: DcimMACAddress, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__primary_mac_address}
    - kind: InterfaceLayer2
      attributes:
        # Adds choices to the existing ones.
        - name: l2_mode
          kind: Dropdown
          optional: true
          choices:
            - {name: q-in-q}
    - kind: InterfacePhysical
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: mark_connected, kind: Boolean, optional: true}
        - {name: netbox_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: primary_mac_address, peer: DcimMACAddress, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__primary_mac_address}
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__lag, direction: outbound}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacephysical__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__vrf}
        - {name: parent, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__parent, direction: outbound}
    - kind: InterfaceVirtual
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: mark_connected, kind: Boolean, optional: true}
        - {name: netbox_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacevirtual__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__vrf}
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__lag, direction: outbound}
        - {name: primary_mac_address, peer: DcimMACAddress, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__primary_mac_address}
    - kind: IpamAggregate
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamaggregate__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamaggregate__tags}
    - kind: IpamIPAddress
      attributes:
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: dhcp}
            - {name: slaac}
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
            - {name: carp}
            - {name: glbp}
            - {name: hsrp}
            - {name: vip}
            - {name: vrrp}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamipaddress__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamipaddress__tags}
    - kind: IpamPrefix
      attributes:
        - {name: mark_utilized, kind: Boolean, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: container}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamprefix__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamprefix__tags}
    - kind: IpamVLAN
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: ipamvlan__site}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvlan__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamvlan__tags}
    - kind: IpamVLANGroup
      attributes:
        - {name: vid_ranges, kind: JSON, optional: true}
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvlangroup__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamvlangroup__tags}
    - kind: IpamVRF
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvrf__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamvrf__tags}
    - kind: LocationRack
      attributes:
        - {name: width, kind: Number, optional: true, label: Width (in)}
        - {name: starting_unit, kind: Number, optional: true}
        - {name: desc_units, kind: Boolean, optional: true}
        - {name: description, kind: Text, optional: true}
        - {name: weight, kind: Text, optional: true}
        - {name: max_weight, kind: Number, optional: true}
        - {name: outer_width, kind: Number, optional: true}
        - {name: outer_height, kind: Number, optional: true}
        - {name: outer_depth, kind: Number, optional: true}
        - {name: mounting_depth, kind: Number, optional: true, label: Mounting depth (mm)}
        - name: weight_unit
          kind: Dropdown
          optional: true
          choices:
            - {name: kg}
            - {name: g}
            - {name: lb}
            - {name: oz}
        - name: outer_unit
          kind: Dropdown
          optional: true
          choices:
            - {name: mm}
            - {name: in}
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: locationrack__tenant}
    - kind: LocationSite
      attributes:
        # Custom field (multiselect).
        - {name: compliance, kind: List, optional: true}
        # Custom field (date).
        - {name: contract_end, kind: DateTime, optional: true}
        # Custom field (text).
        - {name: cost_center, kind: Text, optional: true}
        # Custom field (integer).
        - {name: power_budget, kind: Number, optional: true}
        # Custom field (select).
        - {name: support_tier, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: retired}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: locationsite__tenant}
        # Custom field (object).
        - {name: backup_site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: locationsite__backup_site, direction: outbound}
    - kind: OrganizationManufacturer
      attributes:
        - {name: comments, kind: TextArea, optional: true}
    - kind: OrganizationProvider
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: provider_networks, peer: CircuitsProviderNetwork, kind: Component, cardinality: many, optional: true, identifier: circuitsprovidernetwork__provider}
    - kind: OrganizationRIR
      attributes:
        - {name: comments, kind: TextArea, optional: true}
    - kind: VirtualizationVirtualMachine
      attributes:
        - {name: vcpus, kind: Text, optional: true}
        # The existing field memory cannot hold every value of the source's memory.
        - {name: netbox_memory, kind: Number, optional: true, label: Netbox memory (MB)}
        # The existing field disk cannot hold every value of the source's disk.
        - {name: netbox_disk, kind: Number, optional: true, label: Netbox disk (MB)}
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: offline}
            - {name: active}
            - {name: planned}
            - {name: staged}
            - {name: failed}
            - {name: decommissioning}
            - {name: paused}
        - {name: start_on_boot, kind: Text, optional: true}
        - {name: serial, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
            - {name: access-switch}
            - {name: core-switch}
            - {name: database-server}
            - {name: distribution-switch}
            - {name: patch-panel}
            - {name: pdu}
            - {name: router}
            - {name: tor-switch}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__tenant}
        - {name: site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__site}
        - {name: primary_ip4, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__primary_ip4}
        - {name: device, peer: DcimDevice, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__device}
        - {name: primary_ip6, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__primary_ip6}
        # The existing field role cannot hold every value of the source's role.
        - {name: device_role, peer: DcimDeviceRole, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__device_role}
