"""The descriptor pool for Quorate's message types, separate from protobuf's default pool."""

from google.protobuf.descriptor_pool import DescriptorPool

POOL = DescriptorPool()
