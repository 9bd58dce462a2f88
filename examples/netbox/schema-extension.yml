# Written by `apply-ledger init`. It adds what the source has and the schema lacks, and removes nothing.
# Load it before the first sync, with `infrahubctl schema load FILE`, and keep it with your schema.
version: "1.0"

nodes:
  - name: Tenant
    namespace: Organization
    label: Tenant
    human_friendly_id:
    - name__value
    display_label: name__value
    attributes:
    - name: name
      kind: Text
      unique: true
    - name: description
      kind: Text
      optional: true

extensions:
  nodes:
    - kind: ClusterHosting
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: decommissioning
          - name: offline
          - name: planned
          - name: staging
    - kind: DcimCable
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: decommissioning
        # Adds choices to the existing ones.
        - name: cable_type
          kind: Dropdown
          optional: true
          choices:
          - name: mmf
          - name: smf
        # Adds choices to the existing ones.
        - name: color
          kind: Dropdown
          optional: true
          choices:
          - name: ffffff
    - kind: DcimCircuit
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: decommissioned
          - name: deprovisioning
          - name: offline
          - name: planned
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: dcimcircuit__tenant
    - kind: DcimDevice
      attributes:
        # Custom field (multiselect).
        - name: compliance
          kind: List
          optional: true
        # Custom field (date).
        - name: contract_end
          kind: DateTime
          optional: true
        # Custom field (text).
        - name: cost_center
          kind: Text
          optional: true
        # Custom field (integer).
        - name: power_budget
          kind: Number
          optional: true
        # Custom field (select).
        - name: support_tier
          kind: Dropdown
          optional: true
          choices:
          - name: gold
          - name: silver
          - name: next-day
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: decommissioning
          - name: failed
          - name: inventory
          - name: offline
          - name: planned
          - name: staged
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
          - name: access-switch
          - name: application-server
          - name: core-switch
          - name: database-server
          - name: distribution-switch
          - name: patch-panel
          - name: pdu
          - name: router
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: dcimdevice__tenant
        # Custom field (object).
        - name: backup_site
          peer: LocationSite
          kind: Attribute
          cardinality: one
          optional: true
          identifier: dcimdevice__backup_site
    - kind: InterfaceLayer2
      attributes:
        # Adds choices to the existing ones.
        - name: l2_mode
          kind: Dropdown
          optional: true
          choices:
          - name: q-in-q
    - kind: IpamIPAddress
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: dhcp
          - name: slaac
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
          - name: carp
          - name: glbp
          - name: hsrp
          - name: vip
          - name: vrrp
    - kind: IpamPrefix
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: container
    - kind: IpamVRF
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: ipamvrf__tenant
    - kind: LocationSite
      attributes:
        # Custom field (multiselect).
        - name: compliance
          kind: List
          optional: true
        # Custom field (date).
        - name: contract_end
          kind: DateTime
          optional: true
        # Custom field (text).
        - name: cost_center
          kind: Text
          optional: true
        # Custom field (integer).
        - name: power_budget
          kind: Number
          optional: true
        # Custom field (select).
        - name: support_tier
          kind: Dropdown
          optional: true
          choices:
          - name: gold
          - name: silver
          - name: next-day
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: retired
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: locationsite__tenant
        # Custom field (object).
        - name: backup_site
          peer: LocationSite
          kind: Attribute
          cardinality: one
          optional: true
          identifier: locationsite__backup_site
          direction: outbound
    - kind: VirtualizationVirtualMachine
      attributes:
        # Adds choices to the existing ones.
        - name: role
          kind: Dropdown
          optional: true
          choices:
          - name: access-switch
          - name: application-server
          - name: core-switch
          - name: database-server
          - name: distribution-switch
          - name: patch-panel
          - name: pdu
          - name: router
          - name: tor-switch
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: virtualizationvirtualmachine__tenant
