# The schema for config.yml. Load it with: infrahubctl schema load schema.yml --wait 60
version: "1.0"
nodes:
  - name: Host
    namespace: Server
    human_friendly_id: [name__value]
    display_label: name__value
    attributes:
      - {name: name, kind: Text, unique: true}
      - {name: system, kind: Text, optional: true}
      - {name: kernel, kind: Text, optional: true}
      - {name: architecture, kind: Text, optional: true}
      - {name: memory_bytes, kind: Number, optional: true}
    relationships:
      - {name: interfaces, peer: ServerInterface, cardinality: many, kind: Component}
      - {name: filesystems, peer: ServerFilesystem, cardinality: many, kind: Component}

  - name: Interface
    namespace: Server
    human_friendly_id: [host__name__value, name__value]
    uniqueness_constraints: [[host, name__value]]
    display_label: name__value
    attributes:
      - {name: name, kind: Text}
      - {name: mac_address, kind: MacAddress, optional: true}
      - {name: mtu, kind: Number, optional: true}
      - {name: speed_mbps, kind: Number, optional: true}
      - {name: state, kind: Text, optional: true, description: "The kernel's operational state, such as up or down"}
    relationships:
      - {name: host, peer: ServerHost, cardinality: one, kind: Parent, optional: false}

  - name: Filesystem
    namespace: Server
    human_friendly_id: [host__name__value, mountpoint__value]
    uniqueness_constraints: [[host, mountpoint__value]]
    display_label: mountpoint__value
    attributes:
      - {name: mountpoint, kind: Text}
      - {name: device, kind: Text, optional: true}
      - {name: format, kind: Text, optional: true}
      - {name: size_bytes, kind: Number, optional: true}
      - {name: is_read_only, kind: Boolean, optional: true}
    relationships:
      - {name: host, peer: ServerHost, cardinality: one, kind: Parent, optional: false}
