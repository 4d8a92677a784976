"""Mutation testing: bugs injected into the real code to show that the checkers catch them.

Each mutation is one class, whose docstring describes the bug. They are in `raft` (protocol rules),
`raft_driver_and_disk` (disk, driver and state machine), `voter_selection`, `gossip`, `nodes` (components of a
complete node), `volumes`, `postgres` and `failover`.

`python -m simulations mutations` runs successive seeds under each fault plan (from
`simulations.scenarios.raft_fault_plans`, `gossip`, `nodes` or `volumes`) until a checker fails. A catch counts only if
the same seed passes without the bug. The command prints this table: the seeds needed, the plan, and the checker.

===========================  =====  =========  =====================
bug                          seeds  plan       found by
===========================  =====  =========  =====================
CommitsOldTerms                  5  ambush     leader completeness
VotesTwice                       1  elections  promises
ForgetsVoteAtRestart            10  ambush     promises
ForgetsTermAtRestart             1  elections  promises
IgnoresLogs                      1  changes    leader completeness
WinsWithMinority                 1  raft       election safety
CampaignsInSameTerm              1  raft       promises
TruncatesWithoutConflict        42  raft       promises
SkipsLogMatching                 1  raft       log matching
BelievesCommitIndex              1  reads      state machine safety
TellsCommitTooFar               30  raft       progress
CountsUnsavedEntries             7  raft       progress
CountsLearners                   1  reads      leader completeness
ReadsWithoutQuorum              30  reads      linearizability
ReadsBeforeOwnCommit            18  elections  linearizability
ChangesTwiceAtOnce               7  changes    state machine safety
ReusesIndexes                    1  raft       invariants
RefusesSnapshotTail              1  raft       promises
DecidesAlone                     3  raft       leader completeness
TrustsRestoredDisk               1  restores   invariants
KeepsStaleProgress              16  restores   progress
SkipsSync                        1  raft       promises
SavesNoHardState                 1  raft       promises
AnswersBeforeSaving              1  raft       promises
AppliesBeforeSaving              5  raft       state machine safety
ReadsLocally                     1  reads      linearizability
SnapshotSaysLess                 1  raft       state machine safety
AppliesTwice                     1  raft       linearizability
CarriesOutRetries                1  raft       durability
KeepsStateOnRestore              1  raft       state machine safety
SaysNoToUnknown                 12  elections  linearizability
AnswersAnyEntry                  1  raft       durability
SnapshotForgets                  1  raft       durability
KeepsTheDead                     1  subgroup   seats
IgnoresZones                     5  subgroup   seats
SeatsWorkers                     5  subgroup   seats
NeedsEverybody                   1  subgroup   seats
TakesNothingBack                53  subgroup   seats
NeverRefutes                     1  stalls     accuracy
RefutesTooLow                    1  stalls     accuracy
NeverBuries                      1  gossip     completeness
BuriesAtOnce                     1  stalls     accuracy
BelievesOldNews                  1  gossip     traffic
ProbesNobody                     1  gossip     completeness
ProbesTheFirst                   1  splits     completeness
ForgetsTheLost                   1  gossip     convergence
SpreadsForEver                   1  gossip     traffic
NeverReconciles                  1  gossip     convergence
StopsOldFirst                    1  services   replacement
LeavesTheLost                    1  services   progress
FillsOneNode                     1  services   capacity
BelievesInHealth                 1  services   routes
StopsWithoutGoodbye              1  services   routes
KeepsWhatItHas                   1  services   settled
SaysGoodbyeAtOnce                1  slow       routes
AnswersTooSoon                   1  rights     acknowledged
TakesLeasesAway                  2  rights     singletons
ForgetsQuotas                    1  services   quotas
PutsNobodyOut                    1  rights     precedence
FollowsEveryFigure               1  surges     swings
ReusesAddresses                  1  services   routes
SkipsFence                       1  promotions ownership
FencesOnlyAfterServing           8  successors ownership
SwitchesBeforeStop               1  promotions ownership
CopiesWithoutPause               1  promotions ownership
MissesShortRuns                  3  deaths     ownership
DeletesSourceEarly               1  promotions ownership
DeletesFormerOwner               1  promotions ownership
KeepsOneGeneration               1  promotions ownership
SwitchesUnsynced                 1  promotions ownership
ForgetsToUninstall               1  moves      settled
StartsOnAnyVolume                1  prunes     ownership
CopiesAnyVolume                  3  prunes     ownership
ElectsTheFirstToReport           1  postgres   durability
IgnoresPositions                 2  postgres   durability
ReportsWhileConnected            3  postgres   durability
DropsGuarantorsEarly             1  postgres   durability
StaysProtectedAlone             38  postgres   durability
SkipsRewind                      1  postgres   durability
KeepsTheFirstSlot                1  postgres   durability
TrustsItsDisk                    1  postgres   durability
ElectsWithoutAllGuarantors       1  failover   durability
ElectsAnOlderSnapshot            1  failover   durability
ReceivesWhileElecting            1  failover   durability
ConfirmsInALaterEpoch            1  failover   durability
ResumesAfterReboot               2  failover   durability
CountsAnEarlierRound             1  failover   durability
ConfirmsUnchangedAlone          29  failover   durability
LeasesDespiteFrontends          29  failover   durability
OutlastsItsLease                 4  failover   lease
ForgetsAGuarantor               21  failover   durability
FailsOverAfterGoingAlone         2  failover   durability
KeepsTheFrontends                1  failover   durability
StartsBeforeTheMount             1  failover   handover
StartsInAReplayedState          18  failover   handover
TakesOverAtOnce                  1  failover   stability
DropsTheParent                   1  failover   history
KeepsEverySnapshot               1  failover   space
ReportsBeforeTheReplay           3  failover   durability
GivesUpAFailedReplay             3  failover   durability
ReplaysOnlyTheLastPatch          2  failover   durability
ConfirmsBeforeTheSync            1  failover   durability
ForgetsAnUnrecordedSnapshot      3  failover   durability
StartsWhatItCannotStore         12  failover   durability
===========================  =====  =========  =====================
"""
