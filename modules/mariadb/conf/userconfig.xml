<!DOCTYPE safe>
<!-- MariaDB or MySQL on a pair of nodes.
     Fill in VIRTUAL_IP; `havre module config` says whether the other values fit your nodes. -->
<safe>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <macro name="DIRECTORY" value="/var/lib/mysql"/>
  <!-- The names that distributions use; what is installed counts. Services of yours may follow. -->
  <macro name="SERVICES" value="mariadb, mysql, mysqld"/>
  <!-- yes: allow settings with which the server confirms what it has not yet written. -->
  <macro name="ACCEPT_LOSS" value="no"/>
  <service mode="mirror" boot="auto" onstartfailure="stop">
    <heart pulse="500" timeout="5000">
      <heartbeat name="default" ident="flow"/>
    </heart>
    <vip>
      <interface_list>
        <interface arpreroute="on">
          <real_interface>
            <virtual_addr addr="%VIRTUAL_IP%" where="one_side_alias"/>
          </real_interface>
        </interface>
      </interface_list>
    </vip>
    <rfs verify="30d">
      <replicated dir="%DIRECTORY%" mode="read_only"/>
    </rfs>
    <errd>
      <!-- The end of the server is noticed at once. -->
      <proc name="mariadbd" nameregex="^(mariadbd|mysqld)$" class="prim" action="restart"/>
    </errd>
    <check>
      <!-- Asks the server, and so notices one that hangs. -->
      <custom ident="mariadb" when="prim" exec="check_services" action="restart" interval="5"/>
    </check>
    <user>
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="ACCEPT_LOSS" value="%ACCEPT_LOSS%"/>
    </user>
  </service>
</safe>
