"""The compatibility gate: a black-box test of a `conclave` binary and the protos against every release.

The *surface* of a release is the set of names and types that programs depend on. A *fact* is one line of the surface.
The *session* is a scripted use of the binary, which shows the facts that only a running cluster has.
The *fixture* is data that a release has stored. A *probe* is a request to the fixture, with the release's response.
A *break* is a fact or a probe that no longer holds.
"""
