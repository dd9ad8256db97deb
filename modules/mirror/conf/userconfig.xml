<!DOCTYPE safe>
<!-- A pair of nodes with one primary: any services that a machine's service manager runs.
     Fill in the three values marked TO_BE_DEFINED, then: havre config check conf/userconfig.xml -->
<safe>
  <!-- Names of the services in the order of their start, separated by commas. -->
  <macro name="SERVICES" value="SERVICES_TO_BE_DEFINED"/>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <macro name="DIRECTORY" value="DIRECTORY_TO_BE_DEFINED"/>
  <!-- Optional: a command of the shell that asks the application, so that a hang is noticed. -->
  <macro name="CHECK" value=""/>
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
    <check>
      <!-- Fails when a service does not run, or CHECK fails: all are started again, in order. -->
      <custom ident="services" when="prim" exec="check_services" action="restart" interval="5"/>
    </check>
    <user>
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="CHECK" value="%CHECK%"/>
    </user>
  </service>
</safe>
