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
    relationships:
      - {name: provider, peer: OrganizationProvider, kind: Parent, cardinality: one, optional: false, identifier: circuitsprovidernetwork__provider}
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
    relationships:
      - {name: assigned_object, peer: DcimInterface, kind: Attribute, cardinality: one, optional: true, identifier: dcimmacaddress__assigned_object}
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

extensions:
  nodes:
    - kind: ClusterGeneric
      relationships:
        # Becomes optional, because the source can leave it empty. Load this file whenever you load yours.
        - {name: locations, peer: LocationGeneric, kind: Attribute, cardinality: many, identifier: clustergeneric__locationgeneric, direction: bidirectional, optional: true, min_count: 0}
    - kind: ClusterHosting
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: decommissioning}
            - {name: offline}
            - {name: staging}
    - kind: DcimCable
      attributes:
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
    - kind: DcimCircuit
      attributes:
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
    - kind: DcimCircuitEndpoint
      attributes:
        - {name: mark_connected, kind: Boolean, optional: true}
      relationships:
        - {name: termination_provider_network, peer: CircuitsProviderNetwork, kind: Attribute, cardinality: one, optional: true, identifier: dcimcircuitendpoint__termination_provider_network}
        # Becomes optional, because the source can leave it empty. Load this file whenever you load yours.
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
        - name: support_tier
          kind: Dropdown
          optional: true
          choices:
            - {name: gold}
            - {name: silver}
            - {name: next-day}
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
    - kind: DcimDeviceType
      attributes:
        - {name: exclude_from_utilization, kind: Boolean, optional: true}
    - kind: InterfaceLag
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: mark_connected, kind: Boolean, optional: true}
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
      relationships:
        - {name: primary_mac_address, peer: DcimMACAddress, kind: Attribute, cardinality: one, optional: true, identifier: interfacephysical__primary_mac_address}
    - kind: InterfaceVirtual
      attributes:
        - {name: type, kind: Text, optional: true}
        - {name: mgmt_only, kind: Boolean, optional: true}
        - {name: mark_connected, kind: Boolean, optional: true}
    - kind: IpamIPAddress
      attributes:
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
    - kind: IpamPrefix
      attributes:
        - {name: mark_utilized, kind: Boolean, optional: true}
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
            - {name: container}
    - kind: IpamVLAN
      relationships:
        - {name: site, peer: LocationSite, kind: Attribute, cardinality: one, optional: true, identifier: ipamvlan__site}
    - kind: IpamVLANGroup
      attributes:
        - {name: vid_ranges, kind: JSON, optional: true}
    - kind: IpamVRF
      relationships:
        - {name: tenant, peer: OrganizationTenant, kind: Attribute, cardinality: one, optional: true, identifier: ipamvrf__tenant}
    - kind: LocationRack
      attributes:
        - {name: width, kind: Number, optional: true, label: Width (in)}
        - {name: starting_unit, kind: Number, optional: true}
        - {name: desc_units, kind: Boolean, optional: true}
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
        - name: support_tier
          kind: Dropdown
          optional: true
          choices:
            - {name: gold}
            - {name: silver}
            - {name: next-day}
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
    - kind: OrganizationProvider
      relationships:
        - {name: provider_networks, peer: CircuitsProviderNetwork, kind: Component, cardinality: many, optional: true, identifier: circuitsprovidernetwork__provider}
    - kind: VirtualizationVirtualMachine
      attributes:
        - {name: vcpus, kind: Text, optional: true}
        # The kind's own memory cannot hold all of the source's memory.
        - {name: netbox_memory, kind: Number, optional: true, label: Netbox memory (MB)}
        # The kind's own disk cannot hold all of the source's disk.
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
