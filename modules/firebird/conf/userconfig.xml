<!DOCTYPE safe>
<!-- Firebird on a pair of nodes.
     Fill in VIRTUAL_IP; `havre module config` says whether the other values fit your nodes. -->
<safe>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <!-- Holds the databases, and that of the accounts. -->
  <macro name="DIRECTORY" value="/var/lib/firebird"/>
  <!-- The names that distributions use; what is installed counts. Services of yours may follow. -->
  <macro name="SERVICES" value="firebird3.0, firebird4.0, firebird"/>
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
      <proc name="firebird" class="prim" action="restart"/>
    </errd>
    <check>
      <!-- Asks the server, and so notices one that hangs. -->
      <custom ident="firebird" when="prim" exec="check_services" action="restart" interval="10"/>
    </check>
    <user>
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="ACCEPT_LOSS" value="%ACCEPT_LOSS%"/>
    </user>
  </service>
</safe>
