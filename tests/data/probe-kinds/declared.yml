# Kinds for the contract cases, covering every attribute kind, cardinality and type of key.
version: "1.0"

generics:
  - name: Place
    namespace: Probe
    description: One constraint over two kinds
    include_in_menu: false
    human_friendly_id: ["site__name__value", "name__value"]
    uniqueness_constraints:
      - ["site", "name__value"]
    attributes:
      - name: name
        kind: Text
    relationships:
      - name: site
        peer: ProbeSite
        identifier: probesite__probeplace
        kind: Parent
        cardinality: one
        optional: false

  - name: Letter
    namespace: Probe
    description: A unique name over two kinds
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - name: name
        kind: Text
        unique: true

  - name: Spot
    namespace: Probe
    description: A constraint over two kinds, and no human-friendly id of its own
    include_in_menu: false
    uniqueness_constraints:
      - ["site", "name__value"]
    attributes:
      - name: name
        kind: Text
      - name: description
        kind: Text
        optional: true
    relationships:
      - name: site
        peer: ProbeSite
        identifier: probesite__probespot
        kind: Attribute
        cardinality: one
        optional: false

  - name: Area
    namespace: Probe
    description: A hierarchy
    include_in_menu: false
    hierarchical: true
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}

nodes:
  - name: Tag
    namespace: Probe
    include_in_menu: false
    human_friendly_id: ["name__value"]
    display_label: name__value
    attributes:
      - name: name
        kind: Text
        unique: true
      - name: description
        kind: Text
        optional: true

  - name: Site
    namespace: Probe
    include_in_menu: false
    human_friendly_id: ["name__value"]
    display_label: name__value
    attributes:
      - name: name
        kind: Text
        unique: true
      - name: description
        kind: Text
        optional: true
      - name: status
        kind: Dropdown
        optional: true
        default_value: active
        choices:
          - name: active
          - name: drained
      - name: asset
        kind: Text
        unique: true
        optional: true
    relationships:
      - name: tags
        peer: ProbeTag
        identifier: probesite__probetag
        kind: Generic
        cardinality: many
        optional: true
      - name: parent
        peer: ProbeSite
        identifier: probesite__probesite
        kind: Generic
        cardinality: one
        optional: true
        direction: outbound
      - name: children
        peer: ProbeSite
        identifier: probesite__probesite
        kind: Generic
        cardinality: many
        optional: true
        direction: inbound
      - name: places
        peer: ProbePlace
        identifier: probesite__probeplace
        kind: Component
        cardinality: many
        optional: true
      - name: devices
        peer: ProbeDevice
        identifier: probesite__probedevice
        kind: Generic
        cardinality: many
        optional: true

  - name: Device
    namespace: Probe
    include_in_menu: false
    human_friendly_id: ["name__value"]
    display_label: name__value
    attributes:
      - name: name
        kind: Text
        unique: true
      - name: description
        kind: Text
        optional: true
      - name: serial
        kind: Text
        optional: true
        read_only: true
      - name: title
        kind: Text
        optional: true
        read_only: true
        computed_attribute:
          kind: Jinja2
          jinja2_template: "{{ name__value }}!"
    relationships:
      - name: site
        peer: ProbeSite
        identifier: probesite__probedevice
        kind: Attribute
        cardinality: one
        optional: false
      - name: backup
        peer: ProbeSite
        identifier: probebackup__probedevice
        kind: Attribute
        cardinality: one
        optional: true
      - name: place
        peer: ProbePlace
        identifier: probeplace__probedevice
        kind: Attribute
        cardinality: one
        optional: true
      - name: tags
        peer: ProbeTag
        identifier: probedevice__probetag
        kind: Generic
        cardinality: many
        optional: true
      - name: ports
        peer: ProbePort
        identifier: probedevice__probeport
        kind: Component
        cardinality: many
        optional: true

  - name: Port
    namespace: Probe
    description: Keyed by a constraint alone
    include_in_menu: false
    uniqueness_constraints:
      - ["device", "name__value"]
    attributes:
      - name: name
        kind: Text
      - name: description
        kind: Text
        optional: true
    relationships:
      - name: device
        peer: ProbeDevice
        identifier: probedevice__probeport
        kind: Parent
        cardinality: one
        optional: false
      - name: tags
        peer: ProbeTag
        identifier: probeport__probetag
        kind: Generic
        cardinality: many
        optional: true

  - name: Log
    namespace: Probe
    description: Without any key
    include_in_menu: false
    attributes:
      - name: entry
        kind: Text
        optional: true
    relationships:
      - name: tags
        peer: ProbeTag
        identifier: probelog__probetag
        kind: Generic
        cardinality: many
        optional: true

  - name: Vlan
    namespace: Probe
    description: Keyed across a relationship and by a number
    include_in_menu: false
    human_friendly_id: ["site__name__value", "vid__value"]
    uniqueness_constraints:
      - ["site", "vid__value"]
    attributes:
      - name: vid
        kind: Number
      - name: description
        kind: Text
        optional: true
    relationships:
      - name: site
        peer: ProbeSite
        identifier: probesite__probevlan
        kind: Attribute
        cardinality: one
        optional: false

  - name: Address
    namespace: Probe
    description: Keyed by a value that has a normal form
    include_in_menu: false
    human_friendly_id: ["address__value"]
    attributes:
      - name: address
        kind: IPHost
        unique: true

  - name: Group
    namespace: Probe
    description: Bounds on the number of peers
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - name: name
        kind: Text
        unique: true
    relationships:
      - name: members
        peer: ProbeTag
        identifier: probegroup__probetag
        kind: Generic
        cardinality: many
        optional: false
        min_count: 1
        max_count: 2

  - name: Rack
    namespace: Probe
    include_in_menu: false
    inherit_from: ["ProbePlace"]

  - name: Cabinet
    namespace: Probe
    include_in_menu: false
    inherit_from: ["ProbePlace"]

  - name: Stall
    namespace: Probe
    description: Keyed by what its generic makes unique
    include_in_menu: false
    inherit_from: ["ProbeSpot"]
    human_friendly_id: ["site__name__value", "name__value"]

  - name: Booth
    namespace: Probe
    description: Keyed by what its generic makes unique, and unique by more
    include_in_menu: false
    inherit_from: ["ProbeSpot"]
    human_friendly_id: ["site__name__value", "name__value"]
    attributes:
      - name: number
        kind: Number
        optional: true
        unique: true

  - name: Alpha
    namespace: Probe
    include_in_menu: false
    inherit_from: ["ProbeLetter"]

  - name: Beta
    namespace: Probe
    include_in_menu: false
    inherit_from: ["ProbeLetter"]

  - name: Value
    namespace: Probe
    description: Every kind of attribute, optional and without a default
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: plain, kind: Text, optional: true}
      - {name: area, kind: TextArea, optional: true}
      - {name: amount, kind: Number, optional: true}
      - {name: flag, kind: Boolean, optional: true}
      - {name: tick, kind: Checkbox, optional: true}
      - {name: role, kind: Text, optional: true, enum: [leaf, spine]}
      - {name: level, kind: Number, optional: true, enum: [1, 2]}
      - {name: host, kind: IPHost, optional: true}
      - {name: bare, kind: IPAddress, optional: true}
      - {name: network, kind: IPNetwork, optional: true}
      - {name: mac, kind: MacAddress, optional: true}
      - {name: entries, kind: List, optional: true}
      - {name: document, kind: JSON, optional: true}
      - {name: anything, kind: Any, optional: true}
      - {name: since, kind: DateTime, optional: true}
      - {name: link, kind: URL, optional: true}
      - {name: mail, kind: Email, optional: true}
      - {name: secret, kind: Password, optional: true}
      - {name: hashed, kind: HashedPassword, optional: true}
      - {name: color, kind: Color, optional: true}
      - {name: speed, kind: Bandwidth, optional: true}
      - {name: path, kind: File, optional: true}
      - {name: code, kind: Text, optional: true, parameters: {regex: "^[A-Z0-9]+$"}}
      - {name: sized, kind: Text, optional: true, parameters: {min_length: 2, max_length: 4}}
      - {name: bounded, kind: Number, optional: true, parameters: {min_value: 1, max_value: 9, excluded_values: "5,7-8"}}
      - name: choice
        kind: Dropdown
        optional: true
        choices:
          - {name: active, label: Active, color: "#00ff00"}
          - {name: drained}

  - name: Default
    namespace: Probe
    description: Every kind of attribute that may have a default
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: plain, kind: Text, optional: true, default_value: standard}
      - {name: amount, kind: Number, optional: true, default_value: 7}
      - {name: flag, kind: Boolean, optional: true, default_value: true}
      - {name: entries, kind: List, optional: true, default_value: [a, b]}
      - {name: host, kind: IPHost, optional: true, default_value: 10.0.0.1/32}
      - name: choice
        kind: Dropdown
        optional: true
        default_value: active
        choices:
          - {name: active}
          - {name: drained}

  - name: Strict
    namespace: Probe
    description: Mandatory attributes
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: amount, kind: Number}
      - {name: flag, kind: Boolean}
      - {name: entries, kind: List}

  - name: Word
    namespace: Probe
    description: An attribute whose name the server's own code uses for something else
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: items, kind: List, optional: true}

  - name: Keys
    namespace: Probe
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: keys, kind: Text, optional: true}

  - name: Getting
    namespace: Probe
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: get, kind: Text, optional: true}

  - name: FirmwareUpdate
    namespace: Probe
    description: The name of an action in the name of the kind
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: description, kind: Text, optional: true}

  - name: LatelyCreated
    namespace: Probe
    description: The name of an action in the name of the kind
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: description, kind: Text, optional: true}

  - name: Methods
    namespace: Probe
    description: Names of the other methods of a mapping
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: values, kind: Text, optional: true}
      - {name: update, kind: Text, optional: true}
      - {name: pop, kind: Text, optional: true}
      - {name: popitem, kind: Text, optional: true}
      - {name: copy, kind: Text, optional: true}
      - {name: clear, kind: Text, optional: true}
      - {name: setdefault, kind: Text, optional: true}
      - {name: fromkeys, kind: Text, optional: true}

  - name: Leaf
    namespace: Probe
    description: Of which there are pages; in another order than that of ids
    include_in_menu: false
    human_friendly_id: ["name__value"]
    display_label: name__value
    order_by: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
    relationships:
      - name: tags
        peer: ProbeTag
        identifier: probeleaf__probetag
        kind: Generic
        cardinality: many
        optional: true

  - name: Filtered
    namespace: Probe
    description: Without any key, found by its default filter
    include_in_menu: false
    default_filter: code__value
    attributes:
      - {name: code, kind: Text, optional: true}
      - {name: description, kind: Text, optional: true}

  - name: Labelled
    namespace: Probe
    description: Keyed by a part that may be left out
    include_in_menu: false
    human_friendly_id: ["name__value", "suffix__value"]
    attributes:
      - {name: name, kind: Text}
      - {name: suffix, kind: Text, optional: true}
      - {name: description, kind: Text, optional: true}

  - name: Region
    namespace: Probe
    description: The parent is optional
    include_in_menu: false
    inherit_from: ["ProbeArea"]

  - name: Room
    namespace: Probe
    description: The parent is mandatory
    include_in_menu: false
    inherit_from: ["ProbeArea"]
    parent: ProbeRegion
    children: ""

  - name: Kit
    namespace: Probe
    description: Cascades along one-way relationships, to peers that may be shared
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
    relationships:
      - {name: letters, peer: ProbeLetter, cardinality: many, optional: true, on_delete: cascade}
      - {name: tags, peer: ProbeTag, cardinality: many, optional: true, on_delete: cascade}
      - {name: device, peer: ProbeDevice, cardinality: one, optional: true, on_delete: cascade}

  - name: Shared
    namespace: Probe
    description: The same on every branch
    include_in_menu: false
    branch: agnostic
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: description, kind: Text, optional: true}

  - name: Folder
    namespace: Probe
    description: Cascades to its own kind
    include_in_menu: false
    human_friendly_id: ["name__value"]
    attributes:
      - {name: name, kind: Text, unique: true}
    relationships:
      - {name: outer, peer: ProbeFolder, identifier: nesting, cardinality: one, direction: outbound}
      - {name: inner, peer: ProbeFolder, identifier: nesting, cardinality: many, direction: inbound, on_delete: cascade}
