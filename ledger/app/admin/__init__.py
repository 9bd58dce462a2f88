"""Administration of an installation: its database, its checks and transfers of ownership."""
