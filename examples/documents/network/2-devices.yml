- "@type": upsert
  object: OrganizationManufacturer
  value:
    arista: {name: Arista}

- "@type": upsert
  object: DcimDeviceType
  value:
    switch: {name: 7050SX3, slug: 7050sx3, manufacturer: "#arista"}

- "@type": upsert
  object: DcimDeviceRole
  value:
    leaf: {name: Leaf}

# Each entry inherits the scope.
- "@type": upsert
  object: DcimDevice
  scope: {location: "#ams"}
  value:
    sw1: {name: ams-sw1, device_type: "#switch", role: "#leaf"}
    sw2: {name: ams-sw2, device_type: "#switch", role: "#leaf"}

- "@type": upsert
  object: InterfacePhysical
  value:
    sw1-e1: {device: "#sw1", name: Ethernet1}
    sw2-e1: {device: "#sw2", name: Ethernet1}

# A cable has no key in the schema, so the document says how to recognise one.
- "@type": upsert
  object: DcimCable
  matchOn: [terminations]
  value:
    peer-link: {terminations: ["#sw1-e1", "#sw2-e1"], length: 2}
