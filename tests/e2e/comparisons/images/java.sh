unpack openjdk default-jre-headless
ln --symbolic --relative usr/lib/jvm/java-??-*/bin/java usr/bin/
