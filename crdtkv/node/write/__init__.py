"""The writes of clients, other than conditional ones. Begin with `mutation_flow`.

    Write                                                      Protocol
    needs two local replicas or more, and can spare one;       tentative (`offers`): stored here only after another
      from cluster version 3, if the client asks for it        replica has accepted it
    `ONE`, `LOCAL_ALL`, sloppy and remote levels; `bcounter`   stored here first, then replicated
    `LINEARIZABLE`, or with a guard                            one of these two, after a quorum read

- `mutation_flow`: the phases of one `mutation`.
- `replication`: sends the writes of a step as one call, until one of them fares differently.
- `adds`: gathers the adds of a step to one large set. `catch_ups`: one whole entry serves many refused deltas.
- `turns`: other writes wait for the next attempt of a client whose guard has failed.
- `replica_writes`: the side of the other replicas.

Invariant: a refused write has written nothing, or its error says that it may have.
"""
