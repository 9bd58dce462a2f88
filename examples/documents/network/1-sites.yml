- "@type": upsert
  object: OrganizationTenant
  value:
    retail: {name: Retail}
    trading: {name: Trading}

- "@type": upsert
  object: LocationSite
  value:
    ams: {name: Amsterdam, status: active}
