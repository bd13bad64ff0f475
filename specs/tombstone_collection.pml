/*
 * Tombstone collection: one key, one barrier and one batch.
 *
 * A is the key's home replica in one data center, and its collector. In the other data center, B is the home replica
 * and C a fallback replica. The key has a value, is deleted, and may be written again.
 *
 * Only messages that carry the deleted value are modeled. Within a data center they belong to "work": a request with
 * its messages, which may store the value on any node there, any number of times, until it ends. The one assumption
 * about time is that work ends within the settle time. A message between data centers is never used up: it can be
 * delivered at any later time, again and again.
 *
 * Left out: ring changes, grace periods, actors, overlapping barriers, and a fence that rises more than three times.
 *
 * -DLOST_DISK lets one node lose its disk, and -DOLD_DISK lets one return to a snapshot. -DNO_X removes the rule X.
 * Paths are relative to crdtkv/node. See docs/internals/models.md.
 */

hidden byte stays_deleted, drops_only_tombstones;
#define PROPERTY(name, condition) name = (condition); assert(name)
hidden byte seen[1000];
#define OUTCOME(text) if :: !seen[__LINE__] -> seen[__LINE__] = true; printf(text); printf("\n") :: else fi

#define A 0
#define B 1
#define C 2
#define BIT(i) (1 << (i))
#define DC(i) (i == A -> 0 : 1)
#define MAX(a, b) (a > b -> a : b)
#define n _pid
#define N node[n]

/* What a node stores, in merge order. C stores the value as a hint. */
#define ABSENT 0
#define VALUE 1
#define TOMBSTONE 2
#define REWRITTEN 3

/* Work is EARLIER if all of it began before the collector's present wait. */
#define NONE 0
#define EARLIER 1
#define LATER 2

/* FENCES: wait for a fence three above the highest (tombstone_gc/barriers.py, advance) */
#ifndef NO_FENCES
#define FENCES 3
#else
#define FENCES 2
#endif
#define FENCE_MAX 3

/* The flags that a barrier clears begin as true: they mean nothing before it. */
typedef Node {
    byte stored;
    byte fence;
    bool has_changed = true;    /* after the barrier's era, the entry was stored or a hint has left */
    bool is_other_disk = true;  /* the basis has changed since then */
    bool has_horizon
}
Node node[3];

byte sending[2];            /* by data center: work that has read the value from a disk */
byte applying[2];           /* work that has taken it from the other data center, and does not send it back */
byte stream[2];             /* 1 + the highest fence under which the value was sent from there */
bool is_written, is_deleted, has_voted, is_collected, has_failed;

#define MIN(a, b) (a < b -> a : b)
#define LOWEST MIN(node[A].fence, MIN(node[B].fence, node[C].fence))

#define READ(j) sending[DC(j)] = (node[j].stored == VALUE -> LATER : sending[DC(j)])
#define SEND(j) stream[DC(j)] = (sending[DC(j)] -> MAX(stream[DC(j)], node[j].fence + 1) : stream[DC(j)])
#define ACCEPTS(j) (stream[1 - DC(j)] && stream[1 - DC(j)] >= node[j].fence)
#define ACCEPT(j) applying[DC(j)] = (ACCEPTS(j) -> LATER : applying[DC(j)])

/* Work need not store anything, so it begins whenever it can: that allows everything that less work would. */
inline spread() {
    READ(A); READ(B); READ(C);
    SEND(A); SEND(B); SEND(C);
    ACCEPT(A); ACCEPT(B); ACCEPT(C);
    PROPERTY(stays_deleted, !is_collected || (node[A].stored != VALUE && node[B].stored != VALUE))
}

inline store(version) {
    N.stored = version;
    N.has_changed = N.has_changed || n != C;
    spread()
}

inline replace_disk(asked) {
    has_failed = true;
    N.is_other_disk = true;
    N.has_changed = false;
    N.fence = node[asked].fence;
    N.has_horizon = node[asked].has_horizon;
#ifdef OLD_DISK
    /* HORIZON: an outdated disk asks what was collected, and is set aside (tombstone_gc/old_copy.py, _check) */
#ifndef NO_HORIZON
    N.stored = (N.has_horizon -> ABSENT : VALUE);
#else
    N.stored = VALUE;
#endif
#else
    N.stored = ABSENT;
#endif
    spread()
}

active [3] proctype Nodes() {
    do
    /* Clients. A new write before the vote would only end the run. */
    :: d_step { !is_written -> is_written = true; store(VALUE) }
    :: d_step { n != C && N.stored == VALUE && !is_deleted -> is_deleted = true; store(TOMBSTONE) }
    :: d_step { n == B && has_voted && N.stored == TOMBSTONE -> store(REWRITTEN) }
    /* Replication and repair. */
    :: d_step { n != C && N.stored < TOMBSTONE && node[1 - n].stored == TOMBSTONE -> store(TOMBSTONE) }
    :: d_step { N.stored == ABSENT && (sending[DC(n)] || applying[DC(n)]) -> store(VALUE) }
    :: d_step { n == C && N.stored == VALUE -> N.stored = ABSENT; N.has_changed = true }
    /* Any node may be the collector of other keys, and raise the fence. */
    :: d_step { N.fence < FENCE_MAX && N.fence == LOWEST -> N.fence++; spread() }
    :: d_step { is_written && !has_failed -> replace_disk((n + 1) % 3) }
    :: d_step { is_written && !has_failed -> replace_disk((n + 2) % 3) }
    od
}

/* ALL_NODES: a roll call includes the nodes that are no replicas (tombstone_gc/collector.py, _call_roll) */
#ifndef NO_ALL_NODES
#define EVERYONE 7
#else
#define EVERYONE 3
#endif

/* BASIS: a new disk voids the barrier (tombstone_gc/stability.py, _basis) */
#ifndef NO_BASIS
#define SAME_BASIS(j) !node[j].is_other_disk
#else
#define SAME_BASIS(j) true
#endif

/* ERA: a replica has held the tombstone since the barrier began (tombstone_gc/stability.py, _vote) */
#ifndef NO_ERA
#define IN_TIME(j) !node[j].has_changed
#else
#define IN_TIME(j) true
#endif

/* DIGEST: it holds exactly that tombstone, or nothing (tombstone_gc/stability.py, _vote) */
#ifndef NO_DIGEST
#define SAME_ENTRY(j) (node[j].stored == TOMBSTONE)
#else
#define SAME_ENTRY(j) (node[j].stored != REWRITTEN)
#endif

/* HINT: no node has a hint for the key (tombstone_gc/stability.py, _vote) */
#ifndef NO_HINT
#define HINTED (node[C].stored == VALUE)
#else
#define HINTED false
#endif

/* DEPARTURE: nor has one left since the barrier began (replica/eras.py, has_departed) */
#ifndef NO_DEPARTURE
#define STRAYS (HINTED || node[C].has_changed)
#else
#define STRAYS HINTED
#endif

#define CONSENTS(j) (SAME_BASIS(j) && (j == C -> !STRAYS : node[j].stored == ABSENT || (SAME_ENTRY(j) && IN_TIME(j))))
#define ANYONE(j) true
#define FENCED(j) (SAME_BASIS(j) && node[j].fence >= needed)

/* Ask a set of nodes in any order. If one of them never meets the condition, the collector goes no further. */
#define ASK_ONE(j, condition, action) :: d_step { left & BIT(j) && condition(j) -> left = left ^ BIT(j); i = j; action; i = 0 }
#define ASK(set, condition, action) left = set; \
    do ASK_ONE(A, condition, action) ASK_ONE(B, condition, action) ASK_ONE(C, condition, action) :: !left -> break od; i = 0

/* Work ends as late as it may: that allows everything that an earlier end would. */
#define BEGIN_WAIT(work) work = (work -> EARLIER : NONE)
#define END_WAIT(work) work = (work == LATER -> LATER : NONE)
#define EACH(change) change(sending[0]); change(sending[1]); change(applying[0]); change(applying[1])
inline wait_for_settle_time() {
    d_step { EACH(BEGIN_WAIT); spread() }
    d_step { EACH(END_WAIT) }
}

inline close_era() {
    node[i].has_changed = false;
    node[i].is_other_disk = false
}

inline drop() {
    PROPERTY(drops_only_tombstones, node[i].stored != REWRITTEN);
    is_collected = true;
    node[i].stored = (node[i].stored == TOMBSTONE -> ABSENT : node[i].stored);
    spread()
}

active proctype Collector() {
    byte i, left, needed, voters;

    ASK(EVERYONE, ANYONE, close_era());
    /* FIRST_WAIT: requests end before the fence is chosen (tombstone_gc/barriers.py, advance) */
#ifndef NO_FIRST_WAIT
    wait_for_settle_time();
#endif
    ASK(EVERYONE, SAME_BASIS, needed = MAX(needed, node[i].fence + FENCES); node[i].has_horizon = true);
    ASK(EVERYONE, FENCED, skip);
    /* SECOND_WAIT: what was accepted under an earlier fence is applied (tombstone_gc/barriers.py, advance) */
#ifndef NO_SECOND_WAIT
    wait_for_settle_time();
#endif
    ASK(EVERYONE, SAME_BASIS, needed = 0; voters = voters | (i != C || STRAYS -> BIT(i) : 0));

    node[A].stored == TOMBSTONE;
    ASK(voters, CONSENTS, has_voted = true);
    /* RECHECK: a replica votes again before it drops (tombstone_gc/stability.py, vote) */
#ifndef NO_RECHECK
    ASK(BIT(B), CONSENTS, drop());
#else
    ASK(BIT(B), ANYONE, drop());
#endif
    ASK(BIT(A), CONSENTS, drop());
    d_step {
        if
        :: has_failed -> OUTCOME("collected beside a replaced disk")
        :: else
        fi;
        if
        :: stream[0] && stream[1] -> OUTCOME("collected while both streams have the value")
        :: else
        fi;
        skip
    }
}
