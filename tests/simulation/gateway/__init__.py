"""Two Redis gateways with real clients on a simulated cluster, in the virtual time of `recovery.machine`.

stage          the cluster, the gateways and their connections
law            without concurrency, commands do the same singly, in `MULTI` and in a script
applications   concurrent uses, and what each may rely on
runs           what a seed draws, and the order of a run
"""
