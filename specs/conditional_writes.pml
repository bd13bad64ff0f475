/*
 * Conditional writes: CASPaxos for one key, with retries, while the ring changes from {A, B, C} to {B, C, D}.
 *
 * A client makes up to two attempts at one operation. Each round serves one of them, or another client. Rank r names a
 * round, its proposal and the state that it decides; 0 is the empty state. Rounds start in any order. Names in
 * backquotes are those of the product.
 *
 * There are no channels. Once a round has sent a request, a replica may handle it at any later time, or never. The
 * proposer notes the answer in the same step, and acts on it at any later time, or never.
 *
 * Left out: plain writes, tombstone collection, other data centers, and two proposers with the same ballot. A condition
 * holds or fails arbitrarily, and `Inherit` arrives in the step that sends it.
 *
 * -DFIXED_RING selects the second scenario, and -DNO_X removes the rule X. Paths are relative to crdtkv/node.
 * See docs/internals/models.md.
 */

#define BIT(i) (1 << (i))
#define SEVERAL(set) (((set) & ((set) - 1)) != 0)
#define MAX(a, b) ((a) > (b) -> (a) : (b))

#define A 0
#define B 1
#define C 2
#define D 3
#define OLD_RING (BIT(A) | BIT(B) | BIT(C))
#define NEW_RING (BIT(B) | BIT(C) | BIT(D))

/* Epochs */
#define FILLING 0
#define JOINT 1
#define CHANGED 2

/* Whom a round serves */
#define OTHER 0
#define FIRST 1
#define RETRY 2

/* Most steps concern one round r and one replica n. There is a process for each such pair. */
#define r (_pid / 4 + 1)
#define n (_pid % 4)
#define R round[r]
#define N replica[n]

#ifndef FIXED_RING
/* Two rounds. D has just begun the joint phase, and no other replica knows. B and C are alike, so C has no round 1. */
#define ROUNDS 2
#define MAY_PROPOSE (r > 1 || n != C)
byte latest_epoch = JOINT;
byte rounds_left[3] = { 0, 2, 1 };      /* for OTHER, FIRST and RETRY */
#else
/* Three rounds among A, B and C, which are all alike. */
#define ROUNDS 3
#define MAY_PROPOSE (n < r)
byte latest_epoch = FILLING;
byte rounds_left[3] = { 1, 1, 1 };
#endif

mtype = { PREPARING, ACCEPTING, DECIDED, ENDED, YES, DOUBT, APPLIED, DENIED, INHERITED, COMPARED };

typedef Replica {
    byte epoch;
    byte promised;          /* a ballot */
    byte position;          /* the rank of the stored entry */
    byte open;              /* the rank of the open proposal */
    mtype record;           /* of the operation: 0, YES or DOUBT */
    bool is_fenced;         /* against the first attempt */
    bool has_tenure;        /* it has counted since the operation began */
    mtype handover          /* to D: 0, INHERITED or COMPARED */
}

typedef Round {
    mtype phase;            /* 0, PREPARING, ACCEPTING, DECIDED, or ENDED without a decision */
    byte proposer, epoch, ballot, attempt;
    byte votes;             /* the replicas that have answered in this phase */
    mtype answer;           /* valid once the round is decided: APPLIED, or DENIED if the condition has failed */

    /* What the promises show (conditional/deciding.py) */
    byte position, held[4], deniers;
    bool is_recorded, is_unsettled;

    /* The proposal (conditional/acceptor.py) */
    byte base;              /* the rank on which it builds */
    byte effect;            /* the rank of the operation's write, if it makes or carries one */
    byte lineage            /* only for the properties: the ranks from which it descends, and its own */
}

Replica replica[4];
Round round[ROUNDS + 1];
byte taken_by[3];           /* by attempt: its proposer, as a set */
mtype told[3];              /* by attempt: its answer */
byte writes;                /* the ranks that carry out the operation */
byte decided;               /* the lineages of all decisions */
bool has_crashed;

hidden byte i, fate, unfinished, is_applied, deniers;

/* ---- Properties ---- */

/* A failed assertion shows the name of its property. */
hidden byte never_lost, at_most_once, never_refused_yet_applied, applied_if_acknowledged;
#define PROPERTY(name, condition) name = (condition); assert(name)

/* Print an outcome when the search first reaches it. Hidden variables are not part of the state. */
hidden byte seen[1000];
#define OUTCOME(text) if :: !seen[__LINE__] -> seen[__LINE__] = true; printf(text); printf("\n") :: else fi

#define IS_APPLIED ((decided & writes) != 0)

inline check() {
    for (i : 1 .. ROUNDS) {     /* each decision descends from all that have a lower rank */
        PROPERTY(never_lost, round[i].phase != DECIDED || round[i].lineage == (decided & (BIT(i + 1) - 1)))
    }
    PROPERTY(at_most_once, !SEVERAL(decided & writes));
    /* A client that has retried ignores the answer to its first attempt. */
    PROPERTY(never_refused_yet_applied, !IS_APPLIED || told[(taken_by[RETRY] -> RETRY : FIRST)] != DENIED);
    PROPERTY(applied_if_acknowledged, IS_APPLIED || (told[FIRST] != APPLIED && told[RETRY] != APPLIED))
}

/* ---- Pruning: not part of the protocol ---- */

/* A round that fails before it proposes can only hinder others, so the search stops there. */
bool is_futile;

/* The state of a replica matters only while some round may still read it. */
byte unstarted = ROUNDS, unevaluated = ROUNDS;
#define AWAITS(p) (round[p].phase == PREPARING && !(round[p].votes & BIT(n)))
#define WILL_BE_READ (unstarted || AWAITS(1) || AWAITS(2) || AWAITS(ROUNDS))

inline prune() {
    for (i : A .. D) {
        replica[i].handover = (unstarted -> replica[i].handover : 0);
        if
        :: !unevaluated -> replica[i].record = 0; replica[i].is_fenced = 0; replica[i].has_tenure = 0; has_crashed = 0
        :: else
        fi
    }
    skip    /* a d_step must not end with a loop */
}

inline forget_answers(p) {
    round[p].votes = 0; round[p].position = 0; round[p].deniers = 0; round[p].is_recorded = 0;
    round[p].is_unsettled = 0; round[p].held[A] = 0; round[p].held[B] = 0; round[p].held[C] = 0; round[p].held[D] = 0
}

/* ---- Epochs and quorums ---- */

/* D announces each epoch. The others learn of one as late as possible: when they act in it. */
#define EPOCH_OF(node) (node == D -> latest_epoch : replica[node].epoch)
#define SERVES(node, era) ((node != D || era != FILLING) && (node != A || era != CHANGED))

/* SAME_EPOCH: a replica refuses the requests of an earlier epoch (dispatch.py, _serve). */
#ifndef NO_SAME_EPOCH
#define HEARS (SERVES(n, R.epoch) && EPOCH_OF(n) <= R.epoch)
#else
#define HEARS SERVES(n, R.epoch)
#endif

/* JOINT_QUORUM: the joint phase needs a majority of each ring (conditional/round.py, tally_for). */
#ifndef NO_JOINT_QUORUM
#define QUORUM(set) \
    ((R.epoch == CHANGED || SEVERAL(set & OLD_RING)) && (R.epoch == FILLING || SEVERAL(set & NEW_RING)))
#else
#define QUORUM(set) SEVERAL(set & (R.epoch == FILLING -> OLD_RING : NEW_RING))
#endif

inline end_round_of(node) {
    for (i : 1 .. ROUNDS) {
        if
        :: round[i].proposer == node && (round[i].phase == PREPARING || round[i].phase == ACCEPTING) ->
            is_futile = is_futile || round[i].phase == PREPARING;
            round[i].phase = ENDED; round[i].attempt = OTHER; round[i].answer = 0;
            forget_answers(i)
        :: else
        fi
    }
    skip
}

/* A round fails when its proposer enters another epoch. */
inline enter(era) {
    if
    :: EPOCH_OF(n) < era -> N.epoch = era; end_round_of(n)
    :: else
    fi
}

/* ---- The acceptor ---- */

/* Is the effect of proposal p part of the state at a position? As `Proposal.is_in`. */
#define IS_IN(p, at) (at == p || at == round[p].effect -> YES : (round[p].effect < at -> DOUBT : 0))
#define IS_NEWS(node, p) (p > replica[node].position && p > replica[node].open)

/* Drop the open proposal for a state that builds on `at` and carries an effect. As `Acceptor._close`. */
inline close(node, at, carried) {
    i = replica[node].open;
    fate = (round[i].effect && round[i].effect != carried && unevaluated -> IS_IN(i, at) : 0);
    if
#ifndef NO_DOUBT
    /* DOUBT: a replica notes that it has dropped a proposal of unknown fate (conditional/acceptor.py, _close). */
    :: fate == DOUBT && !replica[node].record -> replica[node].record = DOUBT; OUTCOME("a replica is in doubt")
#endif
    :: fate == YES -> replica[node].record = YES
    :: else
    fi;
    replica[node].open = 0
}

inline hold(node, p) {
    close(node, round[p].base, round[p].effect);
    replica[node].open = p
}

/* PROMISE: a replica takes no part in a ballot below its promise (conditional/acceptor.py, accept). */
#ifndef NO_PROMISE
#define ALLOWS (N.promised <= R.ballot)
#else
#define ALLOWS true
#endif

/* FENCE: after the retry's Prepare, a replica gets the first attempt refused (conditional/acceptor.py, _traces). */
#ifndef NO_FENCE
#define REFUSES(who) (who == FIRST && N.is_fenced && N.record != YES)
#else
#define REFUSES(who) false
#endif

/* TENURE: a replica can deny only an operation that began during its tenure (conditional/deciding.py, deniers). */
#ifndef NO_TENURE
#define CAN_DENY (N.has_tenure && N.record != DOUBT)
#else
#define CAN_DENY (N.record != DOUBT)
#endif

/* As `Acceptor.prepare`, and `Findings.add` at the proposer. */
inline promise() {
    enter(R.epoch);
    N.promised = MAX(N.promised, R.ballot);
    N.is_fenced = N.is_fenced || R.attempt == RETRY;
    R.is_unsettled = R.is_unsettled || N.open || (R.votes && N.position != R.position);
    R.position = MAX(R.position, N.position);
    R.held[n] = N.open;
    R.is_recorded = R.attempt != OTHER && (R.is_recorded || N.record == YES);
    R.deniers = (R.attempt != OTHER && CAN_DENY -> R.deniers | BIT(n) : R.deniers);
    R.votes = R.votes | BIT(n)
}

inline accept() {
    enter(R.epoch);
    N.promised = MAX(N.promised, R.ballot);
    hold(n, r);
    R.votes = (R.phase == ACCEPTING -> R.votes | BIT(n) : 0)
}

inline commit() {
    enter(R.epoch);
    N.position = MAX(N.position, r);
#ifndef NO_RECORD
    /* RECORD: a commit records its operations (conditional/acceptor.py, learned). */
    N.record = (R.effect && unevaluated -> YES : N.record);
#endif
    if
    :: N.open <= r -> close(n, R.base, R.effect)
    :: else
    fi
}

/* ---- The proposer ---- */

/* A proposer keeps the ballot of its last round. */
#define BALLOT (round[r - 1].phase && round[r - 1].proposer == n -> round[r - 1].ballot : r)
/* An attempt stays with one proposer until it is answered. */
#define MAY_SERVE(who) (rounds_left[who] && !told[who] && (taken_by[who] & ~BIT(n)) == 0 && !REFUSES(who))

/* As `Round.start`. The proposer is the first to promise. */
inline start(who, era) {
    if
    :: who != OTHER && !taken_by[FIRST] && !taken_by[RETRY] ->      /* the operation begins */
        for (i : A .. D) { replica[i].has_tenure = true }
    :: else
    fi;
    taken_by[who] = (who == OTHER -> 0 : BIT(n));
    rounds_left[who]--; unstarted--;
    end_round_of(n);
    R.ballot = BALLOT; R.phase = PREPARING; R.proposer = n; R.epoch = era; R.attempt = who;
    promise()
}

/* Derive `unfinished`, `is_applied` and `deniers` from the promises. As `Findings.effect_of` and `Findings.deniers`. */
inline examine() {
    unfinished = 0;
#ifndef NO_RECOVERY
    /* RECOVERY: build on the highest proposal beyond the entries (conditional/deciding.py, unfinished). */
    for (i : A .. D) { unfinished = (R.held[i] > MAX(unfinished, R.position) -> R.held[i] : unfinished) }
#endif
    is_applied = R.is_recorded;
    deniers = R.deniers;
    for (i : A .. D) {
        if
        :: !round[R.held[i]].effect -> fate = 0
        :: !unfinished -> fate = IS_IN(R.held[i], R.position)
        :: round[unfinished].effect == round[R.held[i]].effect -> fate = YES
        :: else -> fate = IS_IN(R.held[i], round[unfinished].base)
        fi;
        is_applied = is_applied || fate == YES;
        deniers = (fate == DOUBT -> deniers & ~BIT(i) : deniers)
    }
}

/* OUTRANK: only a decision denies a request that may be in an unseen proposal (conditional/deciding.py, evaluate). */
#ifndef NO_OUTRANK
#define MUST_PROPOSE (R.is_unsettled || R.attempt == RETRY || writes)
#else
#define MUST_PROPOSE R.is_unsettled
#endif

/* As `Round._decide` and `Decision`. The condition is arbitrary: other writes and expiry may change the value. */
inline evaluate() {
    examine();
    unevaluated--;
    if
    :: MAX(unfinished, R.position) > r -> end_round_of(n)       /* outbid */
    :: R.attempt == OTHER
    :: is_applied -> R.answer = APPLIED; OUTCOME("an earlier write is found")
    /* The request is refused, but the round goes on. */
    :: !QUORUM(deniers) -> R.attempt = OTHER; OUTCOME("the fate of an operation is unknown")
    :: condition_holds -> R.answer = APPLIED; R.effect = r; writes = writes | BIT(r)
    :: MUST_PROPOSE -> R.answer = DENIED
    :: else -> told[R.attempt] = DENIED; R.phase = ENDED; check(); OUTCOME("a condition fails in one phase")
    fi;
    if
    :: R.phase == PREPARING ->
        R.base = MAX(unfinished, R.position);
        R.lineage = round[R.base].lineage | BIT(r);
#ifndef NO_CARRY
        /* CARRY: a proposal lists the operations of an open base (conditional/deciding.py, __init__). */
        R.effect = MAX(R.effect, round[unfinished].effect);
#endif
        R.phase = ACCEPTING;
        forget_answers(r);
        accept()            /* the proposer is the first to accept */
    :: else -> forget_answers(r)
    fi
}

/* As `Round._commit`. The answer leaves at once, while the product first waits for a majority to commit. */
inline decide() {
    R.phase = DECIDED;
    commit();
    decided = decided | R.lineage;
    told[R.attempt] = R.answer;
    if
    :: R.epoch == CHANGED && round[R.base].phase == ENDED -> OUTCOME("the new ring recovers a proposal")
    :: R.attempt == RETRY && R.effect == r -> OUTCOME("a retry starts afresh")
    :: R.attempt == RETRY && R.answer == DENIED -> OUTCOME("a retry is denied")
    :: else
    fi;
    R.votes = 0; R.attempt = OTHER; R.answer = 0;
    check()
}

#define LEADS(p) (R.phase == p && R.proposer == n && QUORUM(R.votes))
#define NEEDS_VOTES (R.phase == ACCEPTING && !QUORUM(R.votes))

/* Within a d_step, an `if` takes its first open branch. Elsewhere, every open branch is explored. */
active [ROUNDS * 4] proctype participant() provided (!is_futile) {
    byte who, era;
    bool condition_holds;
    do
    :: atomic {
        !R.phase && MAY_PROPOSE && SERVES(n, EPOCH_OF(n)) && N.promised <= BALLOT ->
        if :: who = FIRST :: who = RETRY :: who = OTHER fi;
        if
        :: era = EPOCH_OF(n)
        :: EPOCH_OF(n) < latest_epoch && SERVES(n, N.epoch + 1) -> era = N.epoch + 1
        fi;
        d_step { if :: MAY_SERVE(who) -> start(who, era); prune() :: else fi; who = 0; era = 0 }
    }
    :: d_step { AWAITS(r) && HEARS && ALLOWS && !REFUSES(R.attempt) -> promise() }
    :: atomic {
        LEADS(PREPARING) && ALLOWS && IS_NEWS(n, r) ->
        if :: condition_holds = true :: R.attempt != OTHER fi;
        d_step { evaluate(); prune(); condition_holds = false }
    }
    :: d_step { R.lineage && (NEEDS_VOTES || WILL_BE_READ) && HEARS && ALLOWS && IS_NEWS(n, r) -> accept() }
    :: d_step { LEADS(ACCEPTING) -> decide() }
    :: d_step { R.phase == DECIDED && WILL_BE_READ && HEARS -> commit() }
    /* Hints and repair bring a decided entry without its records. The replica then drops its proposal. */
    :: d_step { R.phase == DECIDED && WILL_BE_READ && SERVES(n, EPOCH_OF(n)) && N.position < r -> N.position = r }
    :: d_step { N.open == r && WILL_BE_READ && N.position >= r -> close(n, N.position, 0) }
    od
}

/* ---- The ring change and the crash ---- */

inline inherit() {
#ifndef NO_INHERIT
    /* INHERIT: a replica gives D its promise and its open proposal (conditional/acceptor.py, inherit). */
    replica[D].promised = MAX(replica[D].promised, N.promised);
    if
    :: IS_NEWS(D, N.open) -> hold(D, N.open)
    :: else
    fi;
#endif
    skip
}

inline compare() {
#ifndef NO_COMPARISON
    /* COMPARISON: D compares its entries with those of a replica (repair/anti_entropy.py, begin_full_comparison). */
    replica[D].position = MAX(replica[D].position, N.position);
#endif
    skip
}

/* INHERIT_FIRST: the comparison waits for the handover (conditional/inheritance.py, defers). */
#ifndef NO_INHERIT_FIRST
#define BEGIN_HANDOVER inherit()
#define END_HANDOVER compare()
#else
#define BEGIN_HANDOVER compare()
#define END_HANDOVER inherit()
#endif

active [3] proctype old_replica() provided (!is_futile) {
    do
    /* A may be declared lost, so nothing waits for its handover. */
    :: d_step {
        latest_epoch == JOINT && !N.handover && unevaluated ->
        enter(JOINT); BEGIN_HANDOVER; N.handover = (n != A && unstarted -> INHERITED : 0)
    }
    :: d_step { N.handover == INHERITED -> END_HANDOVER; N.handover = COMPARED }
    /* The replica loses power and restarts, with a new tenure. */
    :: d_step {
        !has_crashed && N.has_tenure && WILL_BE_READ ->
        has_crashed = true; N.has_tenure = false;
        /* FSYNC: a vote leaves when it is durable (conditional/service.py, _accept). */
#ifdef NO_FSYNC
        N.open = 0;
#endif
        end_round_of(n)
    }
    od
}

active proctype new_replica() provided (!is_futile) {
    d_step {
        replica[B].handover == COMPARED && replica[C].handover == COMPARED ->
        latest_epoch = CHANGED;
#ifndef NO_NEW_TENURE
        /* NEW_TENURE: D's tenure starts again when the joint phase ends (conditional/tenure.py, _seat). */
        replica[D].has_tenure = false;
#endif
        end_round_of(D)
    }
}
