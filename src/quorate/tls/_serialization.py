"""Two functions of `cryptography.hazmat.primitives.serialization`, without importing that package.

The package imports its SSH code, which takes a sixth of the time of an `etcdctl` command with TLS.
"""

__all__ = ["load_der_private_key", "load_der_public_key"]

try:
    from cryptography.hazmat.bindings._rust import openssl

    load_der_private_key = openssl.keys.load_der_private_key
    load_der_public_key = openssl.keys.load_der_public_key
except ImportError, AttributeError:  # these names are private, and the client's wheel allows any later version
    from cryptography.hazmat.primitives.serialization import load_der_private_key, load_der_public_key
