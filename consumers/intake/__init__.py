"""The intake, which moves plan commits from Kafka into the inbox. It never applies them."""
