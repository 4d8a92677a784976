"""The wire format of memberlist and Serf.

The layers, outermost first, are label, encryption and checksum, around a single, compound or compressed message.
`packets` handles them for datagrams and `streams` for TCP. `frames` encodes single memberlist messages, and
`serf_frames` the Serf messages carried in memberlist user messages.

Any input yields a message or a `CodecError` with a short `cause` for counters; nothing else is raised, and
`PacketCodec.unpack` never raises. Input size, decompressed size, nesting, parts and push/pull nodes are all limited.
Decoding is as lenient as Go's (any integer width; raw, str8 or bin for text and bytes; missing and unknown keys;
trailing bytes). Encoding is strict: the old raw family only, sorted keys and the smallest integer type.

Compressed datagrams and encryption version 0 are read but never written. Checksums go only to peers that support them.
"""

from gossip.codec.encryption import Keyring
from gossip.codec.go_msgpack import CodecError
from gossip.codec.packets import PacketCodec
from gossip.codec.streams import StreamReader

__all__ = ["CodecError", "Keyring", "PacketCodec", "StreamReader"]
