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
  - name: Location
    namespace: Dcim
    label: Location
    inherit_from: [LocationGeneric, LocationHosting, IpamVLANGroupScope, IpamPrefixScope]
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: status, kind: Text, optional: true}
      - {name: location_type, kind: Text, optional: true}
      - {name: facility, kind: Text, optional: true}
      - {name: time_zone, kind: Text, optional: true}
      - {name: physical_address, kind: Text, optional: true}
      - {name: latitude, kind: Text, optional: true}
      - {name: longitude, kind: Text, optional: true}
      - {name: comments, kind: TextArea, optional: true}
      # Custom field (multi-select).
      - {name: compliance, kind: List, optional: true, label: compliance}
      # Custom field (date).
      - {name: contract_end, kind: DateTime, optional: true, label: contract_end}
      # Custom field (text).
      - {name: cost_center, kind: Text, optional: true, label: cost_center}
      # Custom field (integer).
      - {name: power_budget, kind: Number, optional: true, label: power_budget}
      # Custom field (select).
      - {name: support_tier, kind: Text, optional: true, label: support_tier}
    relationships:
      - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: dcimlocation__tenant}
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
      - {name: description, kind: Text, optional: true}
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
  - name: CableType
    namespace: Dcim
    label: Cable type
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [nautobot_id__value]
    uniqueness_constraints: [[nautobot_id__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: true}
      - {name: nautobot_id, kind: Text, optional: false, unique: true}
      - {name: mapping, kind: JSON, optional: true}
      - {name: description, kind: Text, optional: true}
      - {name: has_embedded_transceivers, kind: Boolean, optional: true}
      - {name: a_connectors, kind: Number, optional: true}
      - {name: b_connectors, kind: Number, optional: true}
      - {name: total_lanes, kind: Number, optional: true}
      - {name: is_shuffle, kind: Boolean, optional: true}
      - {name: strands_per_lane, kind: Number, optional: true}
    relationships:
      - {name: manufacturer, peer: OrganizationManufacturer, kind: Attribute, cardinality: one, optional: true, identifier: dcimcabletype__manufacturer}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcabletype__tags}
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
  - name: Phase1Policy
    namespace: Vpn
    label: VPN phase 1 policy
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: encryption_algorithm, kind: List, optional: true}
      - {name: integrity_algorithm, kind: List, optional: true}
      - {name: dh_group, kind: List, optional: true}
      - {name: description, kind: Text, optional: true}
      - {name: ike_version, kind: Text, optional: true}
      - {name: aggressive_mode, kind: Boolean, optional: true}
      - {name: lifetime_seconds, kind: Number, optional: true}
    relationships:
      - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: vpnphase1policy__tenant}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: vpnphase1policy__tags}
  - name: Phase2Policy
    namespace: Vpn
    label: VPN phase 2 policy
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: encryption_algorithm, kind: List, optional: true}
      - {name: integrity_algorithm, kind: List, optional: true}
      - {name: pfs_group, kind: List, optional: true}
      - {name: description, kind: Text, optional: true}
      - {name: lifetime, kind: Number, optional: true}
    relationships:
      - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: vpnphase2policy__tenant}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: vpnphase2policy__tags}
  - name: Profile
    namespace: Vpn
    label: VPN profile
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: description, kind: Text, optional: true}
      - {name: keepalive_enabled, kind: Boolean, optional: true}
      - {name: keepalive_interval, kind: Number, optional: true}
      - {name: keepalive_retries, kind: Number, optional: true}
      - {name: nat_traversal, kind: Boolean, optional: true}
    relationships:
      - {name: vpn_phase1_policies, peer: VpnPhase1Policy, kind: Attribute, cardinality: many, optional: true, identifier: vpnprofile__vpn_phase1_policies}
      - {name: vpn_phase2_policies, peer: VpnPhase2Policy, kind: Attribute, cardinality: many, optional: true, identifier: vpnprofile__vpn_phase2_policies}
      - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: vpnprofile__tenant}
      - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: vpnprofile__tags}

extensions:
  nodes:
    - kind: ClusterHosting
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: cluster_type, peer: VirtualizationClusterType, kind: Attribute, cardinality: one, optional: true, identifier: clusterhosting__cluster_type}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: clusterhosting__tenant}
    - kind: DcimCable
      attributes:
        - {name: total_lanes, kind: Number, optional: true}
        - {name: connected_lanes, kind: Number, optional: true}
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
        # The existing field circuit_type cannot hold every value of the source's circuit_type.
        - {name: nautobot_circuit_type, peer: CircuitsCircuitType, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuit__nautobot_circuit_type}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcircuit__tags}
    - kind: DcimCircuitEndpoint
      attributes:
        - {name: xconnect_id, kind: Text, optional: true}
        - {name: port_speed, kind: Number, optional: true, label: Port speed (kbps)}
        - {name: upstream_speed, kind: Number, optional: true, label: Upstream speed (kbps)}
      relationships:
        - {name: provider_network, peer: CircuitsProviderNetwork, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuitendpoint__provider_network}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimcircuitendpoint__tags}
        # Made optional, as the source can leave it empty. Always load this file with your schema.
        - {name: location, peer: LocationHosting, kind: Attribute, cardinality: one, identifier: circuit_endpoint__location, direction: bidirectional, max_count: 1, optional: true, min_count: 0}
    - kind: DcimDevice
      attributes:
        # Custom field (multi-select).
        - {name: compliance, kind: List, optional: true, label: compliance}
        # Custom field (date).
        - {name: contract_end, kind: DateTime, optional: true, label: contract_end}
        # Custom field (text).
        - {name: cost_center, kind: Text, optional: true, label: cost_center}
        # Custom field (integer).
        - {name: power_budget, kind: Number, optional: true, label: power_budget}
        # Custom field (select).
        - {name: support_tier, kind: Text, optional: true, label: support_tier}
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
        # The existing field location cannot hold every value of the source's location.
        - {name: nautobot_location, peer: LocationGeneric, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__nautobot_location}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__tenant}
        - {name: primary_ip4, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__primary_ip4}
        # The existing field role cannot hold every value of the source's role.
        - {name: device_role, peer: DcimDeviceRole, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__device_role}
        - {name: primary_ip6, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: dcimdevice__primary_ip6}
    - kind: DcimDeviceType
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: dcimdevicetype__tags}
    - kind: DcimInterface
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: decommissioning}
            - {name: failed}
    - kind: InterfaceLag
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: enabled, kind: Boolean, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: nautobot_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacelag__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__vrf}
        - {name: parent_interface, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__parent_interface, direction: outbound}
        - {name: bridge, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__bridge, direction: outbound}
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacelag__lag, direction: outbound}
    - kind: InterfacePhysical
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: enabled, kind: Boolean, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: nautobot_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__lag, direction: outbound}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacephysical__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__vrf}
        - {name: parent_interface, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__parent_interface, direction: outbound}
        - {name: bridge, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__bridge, direction: outbound}
    - kind: InterfaceVirtual
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: enabled, kind: Boolean, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: nautobot_label, kind: Text, optional: true}
        - {name: speed, kind: Number, optional: true, label: Speed (kbps)}
      relationships:
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: interfacevirtual__tags}
        - {name: vrf, peer: IpamVRF, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__vrf}
        - {name: bridge, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__bridge, direction: outbound}
        - {name: lag, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: interfacevirtual__lag, direction: outbound}
    - kind: IpamIPAddress
      attributes:
        - {name: type, kind: Text, optional: true}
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
        - {name: nat_inside, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: ipamipaddress__nat_inside, direction: outbound}
    - kind: IpamPrefix
      attributes:
        - {name: type, kind: Text, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamprefix__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamprefix__tags}
    - kind: IpamVLAN
      relationships:
        - {name: locations, peer: LocationGeneric, kind: Attribute, cardinality: many, optional: true, identifier: ipamvlan__locations}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvlan__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamvlan__tags}
    - kind: IpamVRF
      relationships:
        - {name: namespace, peer: IpamNamespace, kind: Attribute, cardinality: one, optional: true, identifier: ipamvrf__namespace}
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvrf__tenant}
        - {name: tags, peer: BuiltinTag, kind: Attribute, cardinality: many, optional: true, identifier: ipamvrf__tags}
    - kind: LocationRack
      attributes:
        - {name: width, kind: Number, optional: true, label: Width (in)}
        - {name: desc_units, kind: Boolean, optional: true}
        - {name: type, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: locationrack__tenant}
    - kind: LocationSite
      attributes:
        - {name: location_type, kind: Text, optional: true}
        # Custom field (multi-select).
        - {name: compliance, kind: List, optional: true, label: compliance}
        # Custom field (date).
        - {name: contract_end, kind: DateTime, optional: true, label: contract_end}
        # Custom field (text).
        - {name: cost_center, kind: Text, optional: true, label: cost_center}
        # Custom field (integer).
        - {name: power_budget, kind: Number, optional: true, label: power_budget}
        # Custom field (select).
        - {name: support_tier, kind: Text, optional: true, label: support_tier}
        - {name: latitude, kind: Text, optional: true}
        - {name: longitude, kind: Text, optional: true}
        - {name: comments, kind: TextArea, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: retired}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: locationsite__tenant}
    - kind: OrganizationProvider
      attributes:
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: provider_networks, peer: CircuitsProviderNetwork, kind: Component, cardinality: many, optional: true, identifier: circuitsprovidernetwork__provider}
    - kind: VirtualizationVirtualMachine
      attributes:
        - {name: status, kind: Text, optional: true}
        # The existing field memory cannot hold every value of the source's memory.
        - {name: nautobot_memory, kind: Number, optional: true, label: Nautobot memory (MB)}
        # The existing field disk cannot hold every value of the source's disk.
        - {name: nautobot_disk, kind: Number, optional: true, label: Nautobot disk (GB)}
        - {name: comments, kind: TextArea, optional: true}
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__tenant}
        - {name: primary_ip4, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__primary_ip4}
        - {name: primary_ip6, peer: IpamIPAddress, kind: Attribute, cardinality: one, optional: true, identifier: virtualizationvirtualmachine__primary_ip6}
