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
        # Custom field (multi-select).
        - name: compliance
          kind: List
          optional: true
          label: compliance
        # Custom field (date).
        - name: contract_end
          kind: DateTime
          optional: true
          label: contract_end
        # Custom field (text).
        - name: cost_center
          kind: Text
          optional: true
          label: cost_center
        # Custom field (integer).
        - name: power_budget
          kind: Number
          optional: true
          label: power_budget
        # Custom field (select).
        - name: support_tier
          kind: Dropdown
          optional: true
          label: support_tier
          choices:
          - name: next-day
          - name: silver
          - name: gold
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
          - name: access_switch
          - name: application_server
          - name: core_switch
          - name: database_server
          - name: distribution_switch
          - name: patch_panel
          - name: pdu
          - name: router
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: dcimdevice__tenant
    - kind: DcimInterface
      attributes:
        # Adds choices to the existing ones.
        - name: status
          kind: Dropdown
          optional: true
          choices:
          - name: decommissioning
          - name: failed
          - name: planned
    - kind: IpamIPAddress
      attributes:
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
        # Custom field (multi-select).
        - name: compliance
          kind: List
          optional: true
          label: compliance
        # Custom field (date).
        - name: contract_end
          kind: DateTime
          optional: true
          label: contract_end
        # Custom field (text).
        - name: cost_center
          kind: Text
          optional: true
          label: cost_center
        # Custom field (integer).
        - name: power_budget
          kind: Number
          optional: true
          label: power_budget
        # Custom field (select).
        - name: support_tier
          kind: Dropdown
          optional: true
          label: support_tier
          choices:
          - name: next-day
          - name: silver
          - name: gold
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
    - kind: VirtualizationVirtualMachine
      relationships:
        - name: tenant
          peer: OrganizationTenant
          kind: Attribute
          cardinality: one
          optional: true
          identifier: virtualizationvirtualmachine__tenant
