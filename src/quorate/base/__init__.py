"""Small modules that every package may use: units, URLs, addresses, DNS, Go's text formats and protobuf encoding."""
