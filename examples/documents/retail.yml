- "@type": reconcile
  object: IpamVRF
  scope: {tenant: Retail}
  value:
    tills: {name: tills}
    kiosks: {name: kiosks}
