# Written by `apply-ledger init`. It adds what the source has and the schema lacks, and removes nothing.
# Load it before the first sync, with `infrahubctl schema load FILE --wait 60`, and keep it with your schema.
version: "1.0"

nodes:
  - name: Location
    namespace: Dcim
    label: Location
    display_label: name__value
    order_by: [name__value]
    human_friendly_id: [name__value]
    uniqueness_constraints: [[name__value]]
    include_in_menu: true
    generate_profile: false
    attributes:
      - {name: name, kind: Text, optional: false, unique: true}
      - {name: slug, kind: Text, optional: true}
      - {name: location_type, kind: Text, optional: true}

extensions:
  nodes:
    - kind: AcmeDevice
      attributes:
        - {name: slug, kind: Text, optional: true}
        # Custom field (select).
        - name: tier
          kind: Dropdown
          optional: true
          choices:
            - {name: gold}
    - kind: AcmeSite
      attributes:
        - {name: slug, kind: Text, optional: true}
        - {name: location_type, kind: Text, optional: true}
    - kind: AcmeVLAN
      attributes:
        - {name: slug, kind: Text, optional: true}
      relationships:
        - {name: locations_site, peer: AcmeSite, kind: Attribute, cardinality: many, optional: true, identifier: acmevlan__locations_site}
    - kind: AcmeVLANGroup
      attributes:
        - {name: slug, kind: Text, optional: true}
