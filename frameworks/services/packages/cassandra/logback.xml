<configuration>
  <appender name="stderr" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder><pattern>%date %-5level %logger{0}: %message%n</pattern></encoder>
  </appender>
  <!-- These classes log several lines for each flush. -->
  <logger name="org.apache.cassandra.db.ColumnFamilyStore" level="WARN"/>
  <logger name="org.apache.cassandra.db.lifecycle" level="WARN"/>
  <logger name="org.apache.cassandra.db.memtable" level="WARN"/>
  <root level="${log.level:-ERROR}"><appender-ref ref="stderr"/></root>
</configuration>
