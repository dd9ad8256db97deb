<!DOCTYPE safe>
<!-- Oracle Database (untested: see README.md) on a pair of nodes.
     Fill in VIRTUAL_IP; `havre module config` says whether the other values fit your nodes. -->
<safe>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <!-- The instance; /etc/oratab names its home. -->
  <macro name="ORACLE_SID" value="ORCL"/>
  <!-- Holds data files, control files, redo logs and the parameter file. -->
  <macro name="DIRECTORY" value="/u01/app/oracle/oradata"/>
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
      <proc name="pmon" nameregex="_pmon_" argregex="_pmon_%ORACLE_SID% *$"
            class="prim" action="restart"/>
    </errd>
    <check>
      <!-- Asks the server, and so notices one that hangs. -->
      <custom ident="oracle" when="prim" exec="check_oracle" action="restart" interval="10"/>
    </check>
    <user>
      <var name="ORACLE_SID" value="%ORACLE_SID%"/>
      <var name="ACCEPT_LOSS" value="%ACCEPT_LOSS%"/>
    </user>
  </service>
</safe>
