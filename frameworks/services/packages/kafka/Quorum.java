import java.util.List;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.QuorumInfo;
import org.apache.kafka.clients.admin.QuorumInfo.ReplicaState;

/** Checks of the controllers. */
record Quorum(Admin admin) {
  /** The default of controller.quorum.fetch.timeout.ms. */
  private static final long LAG_MS_MAX = 2000;

  /** A single controller may stop, because waiting would not help. */
  void gate(int controller) throws Exception {
    var quorum = admin.describeMetadataQuorum().quorumInfo().get();
    int voters = quorum.voters().size();
    long others = caughtUp(quorum).stream().filter(voter -> voter.replicaId() != controller).count();
    if (voters > 1 && others <= voters / 2) {
      throw new NotYet("only %d of %d controllers would remain in sync, which is no majority", others, voters);
    }
  }

  void awaitVoter(String directory) throws Exception {
    var voters = caughtUp(admin.describeMetadataQuorum().quorumInfo().get());
    if (voters.stream().noneMatch(voter -> voter.replicaDirectoryId().toString().equals(directory))) {
      throw new NotYet("the controller has not caught up with the quorum");
    }
  }

  /** All times come from the leader's clock, and the leader's own time is the present. */
  private static List<ReplicaState> caughtUp(QuorumInfo quorum) {
    long now = quorum.voters().stream().mapToLong(Quorum::caughtUpAt).max().orElseThrow();
    return quorum.voters().stream().filter(voter -> now - caughtUpAt(voter) <= LAG_MS_MAX).toList();
  }

  private static long caughtUpAt(ReplicaState voter) {
    return voter.lastCaughtUpTimestamp().orElse(0);
  }
}
