- "@type": reconcile
  object: IpamVRF
  scope: {tenant: Trading}
  value:
    feeds: {name: feeds}
