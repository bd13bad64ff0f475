/*
 * Tentative writes: one operation on one key, with retries and fences, while the ring changes from {A, B, C} to
 * {B, C, D}.
 *
 * The client may give up an attempt at any time and send the next one to any replica. A retry first searches for the
 * earlier attempts. If it can rule them out, it starts afresh: tentatively if the ring is the same, else as an ordinary
 * write. An attempt is applied as soon as any replica stores it, because repair would spread it from there.
 *
 * There are no channels. Once a coordinator has sent a request, a replica may handle it at any later time, or never.
 * The coordinator notes the answer in the same step, and acts on it at any later time, or never. Replicas take part
 * under every ring, in any order: safety does not depend on their epochs.
 *
 * Left out: batches, forwarding, retries that only search, the reuse of dots, and the copying of entries during a ring
 * change.
 *
 * -DFIXED_RING selects the second scenario, and -DNO_X removes the rule X. Paths are relative to crdtkv/node.
 * See docs/internals/models.md.
 */

#define BIT(i) (1 << (i))
#define SEVERAL(set) (((set) & ((set) - 1)) != 0)

#define A 0
#define B 1
#define C 2
#define D 3

/* Ring versions. D takes writes from FILLING on, and counts from JOINT on. */
#define OLD 0
#define FILLING 1
#define JOINT 2
#define NEW 3
#define HOMES(ring) (ring == OLD -> 7 : (ring == NEW -> 14 : 15))       /* sets: 7 is A, B, C; 14 is B, C, D */
#define COUNTED(ring) (ring == FILLING -> 7 : HOMES(ring))

/* Most steps concern one attempt k and one replica n. There is a process for each such pair. */
#define k (_pid / 4 + 1)
#define n (_pid % 4)
#define K attempt[k]
#define N replica[n]

#ifndef FIXED_RING
#define ATTEMPTS 2
#define LAST_RING NEW
#define MAY_COORDINATE (k > 1 || n != C)        /* B and C are alike */
#else
#define ATTEMPTS 3
#define LAST_RING OLD
#define MAY_COORDINATE (n < k)                  /* A, B and C are alike */
#endif

/*
 * SENT -> SEARCHING (a retry) -> READY -> OFFERED -> UNSETTLED (without an answer) -> ENDED.
 * Up to READY, it may be REFUSED instead.
 */
mtype = { SENT, SEARCHING, READY, OFFERED, UNSETTLED, ENDED, REFUSED };

typedef Replica {
    byte fence;             /* the first attempt that is still allowed */
    bool has_record;        /* it has stored the operation */
    bool has_doubt;         /* it has given up settling an offer */
    bool has_lost_power
}

typedef Attempt {
    mtype phase;
    byte coordinator, ring;
    bool is_tentative;
    bool is_expired;        /* the second in which it may begin has passed */
    bool was_offered;       /* its offers are in transit */
    bool is_found;          /* an answer in this phase has the operation's record */
    byte tried;             /* the coordinators of earlier attempts with an unknown outcome */
    byte answers;           /* the replicas that have answered in this phase without a record */
    byte doubters           /* those that have no record either, but are in doubt about an offer of their own */
}

Replica replica[4];
Attempt attempt[ATTEMPTS + 1];
byte sent;                  /* the number of attempts so far */
byte applied;               /* the attempts that some replica has stored */
bool is_refused;            /* the caller was told that nothing was written */
bool has_crashed;

hidden byte i, unknown;

/* ---- Properties ---- */

/* A failed assertion shows the name of its property. */
hidden byte at_most_once, never_refused_yet_applied, applied_if_acknowledged;
#define PROPERTY(name, condition) name = (condition); assert(name)

/* Print an outcome when the search first reaches it. Hidden variables are not part of the state. */
hidden byte seen[1000];
#define OUTCOME(text) if :: !seen[__LINE__] -> seen[__LINE__] = true; printf(text); printf("\n") :: else fi

inline check() {
    PROPERTY(at_most_once, !SEVERAL(applied));
    PROPERTY(never_refused_yet_applied, !(is_refused && applied))
}

inline store() {
    applied = applied | BIT(k);
    check()
}

/* ---- What a replica knows and promises ---- */

#define FENCE_BEFORE(first) N.fence = (N.fence < first -> first : N.fence)

#define IS_OPEN(a) (attempt[a].coordinator == n && (attempt[a].phase == OFFERED || attempt[a].phase == UNSETTLED))
#define HAS_OPEN_OFFER (IS_OPEN(1) || IS_OPEN(2) || IS_OPEN(ATTEMPTS))

/* IN_DOUBT: a coordinator cannot deny an operation that it has offered (attempts/open_offers.py, is_in_doubt). */
#ifndef NO_IN_DOUBT
#define IS_IN_DOUBT (HAS_OPEN_OFFER || N.has_doubt)
#else
#define IS_IN_DOUBT false
#endif

/* FORGETFUL: after a power loss, a node denies nothing while clients may retry (attempts/operations.py, vouches). */
#ifndef NO_FORGETFUL
#define REMEMBERS (!N.has_lost_power)
#else
#define REMEMBERS true
#endif

/* FENCED_START: a node does not begin a fenced attempt (attempts/earlier_tries.py, check_unfenced). */
#ifndef NO_FENCED_START
#define MAY_BEGIN (!K.is_expired && (!K.is_tentative || N.fence <= k))
#else
#define MAY_BEGIN (!K.is_expired)
#endif

/* FENCED_OFFER: a replica does not accept a fenced attempt (attempts/attempt_service.py, refusal). */
#ifndef NO_FENCED_OFFER
#define MAY_ACCEPT (N.fence <= k)
#else
#define MAY_ACCEPT true
#endif

/* Answer a search, also this node's own. As `AttemptService.find_operation`. */
inline recall() {
#ifndef NO_SEARCH_FENCE
    /* SEARCH_FENCE: a tentative retry fences the earlier attempts (attempts/attempt_service.py, recall). */
    FENCE_BEFORE((K.is_tentative && REMEMBERS -> k : 0));
#endif
    if
    :: N.has_record -> K.is_found = true
    :: REMEMBERS && !IS_IN_DOUBT && (!K.is_tentative || N.fence <= k) -> K.answers = K.answers | BIT(n)
    :: REMEMBERS && K.is_tentative && N.fence <= k -> K.doubters = K.doubters | BIT(n)
    :: else
    fi
}

inline accept() {
#ifndef NO_RECORD
    /* RECORD: a replica stores the operation's record with the write (write/replica_writes.py, _stored). */
    N.has_record = true;
#endif
    store()
}

/* As `AttemptService.settle_offers`. */
inline settle() {
#ifndef NO_SETTLE_FENCE
    /* SETTLE_FENCE: settling fences the offers that are in transit (attempts/attempt_service.py, settle_offers). */
    FENCE_BEFORE(k + 1);
#endif
    K.is_found = K.is_found || N.has_record;
    K.answers = K.answers | BIT(n)
}

/* ---- The coordinator ---- */

#define MOVE(a, next) attempt[a].phase = next; attempt[a].answers = 0; attempt[a].doubters = 0; attempt[a].is_found = false

/* ALL_BUT_ONE: one home replica may be silent, also of four (attempts/earlier_tries.py, _progress). */
#ifndef NO_ALL_BUT_ONE
#define IS_FENCED_OFF (K.is_tentative && !SEVERAL(HOMES(K.ring) & ~K.answers))
#else
#define IS_FENCED_OFF K.is_tentative
#endif

/* ASK_TRIED: otherwise every earlier coordinator must answer (attempts/earlier_tries.py, _progress). */
#ifndef NO_ASK_TRIED
#define TRIED_DENY ((K.tried & ~K.answers) == 0)
#else
#define TRIED_DENY true
#endif

/* EVERY_HOME: replicas in doubt count only if no home replica is silent (attempts/earlier_tries.py, _is_ruled_out). */
#ifndef NO_EVERY_HOME
#define NONE_ACCEPTED (K.doubters && (HOMES(K.ring) & ~(K.answers | K.doubters)) == 0)
#else
#define NONE_ACCEPTED (K.doubters && !SEVERAL(HOMES(K.ring) & ~(K.answers | K.doubters)))
#endif

#define IS_RULED_OUT (NONE_ACCEPTED || (SEVERAL(K.answers & COUNTED(K.ring)) && (IS_FENCED_OFF || TRIED_DENY)))
#define TARGETS (HOMES(K.ring) & ~BIT(K.coordinator))
#define LEADS(p) (K.phase == p && K.coordinator == n)

/* As `MutationFlow._make`. */
inline make() {
    if
    :: K.is_tentative ->
        MOVE(k, OFFERED); K.was_offered = true;
        /* TENTATIVE: the coordinator stores a write only after another replica has (write/offers.py, accepted). */
#ifdef NO_TENTATIVE
        store()
#endif
    :: else -> MOVE(k, ENDED); N.has_record = true; store(); OUTCOME("a retry starts afresh as an ordinary write")
    fi
}

/* The offers have failed or timed out. */
inline miss_answers() {
#ifndef NO_TIMEOUT
    /* TIMEOUT: a failed offer is reported as unknown, never as refused (quorum_calls/replicating.py, _settle_as_failed). */
    MOVE(k, UNSETTLED)
#else
    MOVE(k, REFUSED)
#endif
}

/* ---- The client ---- */

/* The coordinators of the attempts that are not known to be refused. */
inline find_unknown() {
    unknown = 0;
    for (i : 1 .. sent) { unknown = (attempt[i].phase == REFUSED -> unknown : unknown | BIT(attempt[i].coordinator)) }
}

/* SAME_RING: all tentative attempts name one ring (../client/core/writing.py, _tentative_under). */
#ifndef NO_SAME_RING
#define MAY_BE_TENTATIVE (attempt[k - 1].is_tentative && attempt[k - 1].ring == version)
#else
#define MAY_BE_TENTATIVE attempt[k - 1].is_tentative
#endif

/* As `Write._send_now`. A retry may also be ordinary because a node has refused the client's ring. */
inline send_attempt() {
    find_unknown();
    sent = k;
    K.phase = SENT; K.coordinator = n; K.ring = version; K.tried = unknown;
    K.is_tentative = wants_tentative && (!unknown || MAY_BE_TENTATIVE);
#ifndef NO_EXPIRY
    /* EXPIRY: an ordinary retry may begin only when no earlier attempt can (../client/core/writing.py, _send_now). */
    for (i : 1 .. k - 1) { attempt[i].is_expired = attempt[i].is_expired || !K.is_tentative }
#endif
    skip    /* a d_step must not end with a loop */
}

/* The last attempt was refused, and the client does not retry. */
inline give_verdict() {
    find_unknown();
#ifndef NO_VERDICT
    /* VERDICT: the caller gets a refusal only if every attempt was refused (../client/core/operation.py, verdict). */
    is_refused = !unknown;
#else
    is_refused = true;
#endif
    if
    :: is_refused && k > 1 -> OUTCOME("a retried write is refused")
    :: else
    fi;
    check()
}

/* ---- The steps ---- */

/* Within a d_step, an `if` takes its first open branch. Elsewhere, every open branch is explored. */
active [ATTEMPTS * 4] proctype participant() {
    byte version;
    bool wants_tentative;
    do
    /* The client sends attempt k to n. */
    :: atomic {
        sent == k - 1 && !is_refused && MAY_COORDINATE ->
        select (version : attempt[k - 1].ring .. LAST_RING);
        if :: wants_tentative = true :: k > 1 fi;
        d_step { if :: COUNTED(version) & BIT(n) -> send_attempt() :: else fi; version = 0; wants_tentative = false }
    }
    :: d_step { LEADS(REFUSED) && sent == k -> give_verdict() }

    /* It arrives. A node may refuse it for many reasons, until it makes the write. */
    :: d_step { LEADS(SENT) && !K.tried -> MOVE(k, READY) }
    :: d_step { LEADS(SENT) && K.tried -> MOVE(k, SEARCHING) }
    :: d_step { LEADS(SENT) || LEADS(SEARCHING) || LEADS(READY) -> MOVE(k, REFUSED) }

    /* The search. As `FindCall`. The coordinator may ask itself at any point. */
    :: d_step { K.phase == SEARCHING && ((HOMES(K.ring) | K.tried) & BIT(n)) -> recall() }
    :: d_step {
        LEADS(SEARCHING) && K.is_found ->
        PROPERTY(applied_if_acknowledged, applied != 0);
        MOVE(k, ENDED); N.has_record = true; OUTCOME("a retry completes an earlier write")
    }
    :: d_step {
        LEADS(SEARCHING) && !K.is_found && IS_RULED_OUT ->
        if
        :: SEVERAL(K.doubters & ~K.answers) -> OUTCOME("a retry starts afresh although two replicas are in doubt")
        :: K.tried & ~K.answers -> OUTCOME("a retry starts afresh without the earlier coordinator")
        :: else
        fi;
        MOVE(k, READY)
    }

    /* The write. An offer waits for the one before it. */
    :: d_step { LEADS(READY) && MAY_BEGIN && !(K.is_tentative && HAS_OPEN_OFFER) -> make() }
    :: d_step { K.was_offered && (TARGETS & BIT(n)) && MAY_ACCEPT -> accept() }
    :: d_step {
        LEADS(OFFERED) && (applied & BIT(k)) ->
        MOVE(k, ENDED); N.has_record = true; OUTCOME("an offer is stored")
    }
    :: d_step { LEADS(OFFERED) -> miss_answers() }

    /* Settling. As `Settling.answered` and `Settling.give_up`. */
    :: d_step { K.phase == UNSETTLED && (TARGETS & ~K.answers & BIT(n)) && REMEMBERS -> settle() }
    :: d_step {
        LEADS(UNSETTLED) && K.answers == TARGETS ->
        N.has_record = N.has_record || K.is_found; MOVE(k, ENDED); OUTCOME("an offer is settled")
    }
    :: d_step {
        LEADS(UNSETTLED) ->
#ifndef NO_LASTING_DOUBT
        /* LASTING_DOUBT: a coordinator that gives up settling stays in doubt (attempts/open_offers.py, give_up). */
        N.has_doubt = true;
#endif
        MOVE(k, ENDED)
    }
    od
}

/* Replica n restarts, and loses the requests in its memory. A power loss also takes the notes of its offers. */
inline crash(loses_power) {
    has_crashed = true;
    N.has_lost_power = loses_power;
    for (i : 1 .. ATTEMPTS) {
        if
        :: attempt[i].coordinator != n
#ifndef NO_NOTE
        /* NOTE: a restart finds the offers noted, and settles them (attempts/open_offers.py, _load). */
        :: IS_OPEN(i) && !loses_power -> MOVE(i, UNSETTLED)
#endif
        :: IS_OPEN(i) || attempt[i].phase == SEARCHING || attempt[i].phase == READY -> MOVE(i, ENDED)
        :: else
        fi
    }
    /* DURABLE_FENCE: a fence is stored before anyone relies on it (attempts/attempt_fences.py, fence). */
#ifdef NO_DURABLE_FENCE
    N.fence = 0;
#endif
    skip
}

active [4] proctype node() {
    do
    :: d_step { !has_crashed && (HOMES(LAST_RING) | HOMES(OLD)) & BIT(n) -> crash(false) }
    :: d_step { !has_crashed && (HOMES(LAST_RING) | HOMES(OLD)) & BIT(n) -> crash(true) }
    od
}
