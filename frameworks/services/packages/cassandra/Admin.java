/** Exposes the operations through JMX. */
final class Admin implements AdminMBean {
  @Override
  public void copyAccount() {
    Accounts.copyDefault();
  }

  @Override
  public void changePassword(String password) throws InterruptedException {
    Accounts.changePassword(password);
  }

  @Override
  public void replicateSystemKeyspaces() {
    Replication.extendSystemKeyspaces();
  }

  @Override
  public boolean replicateKeyspaces(String names) {
    if (Datacenters.nodes().keySet().size() == 1) return false;
    Replication.extendUserKeyspaces(names);
    return true;
  }

  @Override
  public void rebuild() {
    Transfers.rebuild();
  }

  @Override
  public void repairShare() {
    Transfers.repairShare();
  }

  @Override
  public void forget(String datacenter, String loseData) {
    Datacenters.forget(datacenter, Boolean.parseBoolean(loseData));
  }
}
