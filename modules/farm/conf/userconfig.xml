<!DOCTYPE safe>
<!-- Runs any system services on all nodes, behind one virtual IP address.
     Fill in the two values marked TO_BE_DEFINED, then: havre config check conf/userconfig.xml -->
<safe>
  <!-- Comma-separated service names, in start order. -->
  <macro name="SERVICES" value="SERVICES_TO_BE_DEFINED"/>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <!-- Optional: a shell command that probes the application to detect a hang. -->
  <macro name="CHECK" value=""/>
  <service mode="farm" boot="auto" onstartfailure="stop" maxloop_retry="5s">
    <farm>
      <lan name="default"/>
    </farm>
    <vip>
      <interface_list>
        <interface arpreroute="on">
          <virtual_interface type="vmac_directed">
            <virtual_addr addr="%VIRTUAL_IP%" where="alias"/>
          </virtual_interface>
        </interface>
      </interface_list>
      <loadbalancing_list>
        <!-- Balances by client address, so a client stays on one node. Other ports are denied. -->
        <group name="web">
          <rule port="80" proto="tcp" filter="on_addr"/>
          <rule port="443" proto="tcp" filter="on_addr"/>
        </group>
      </loadbalancing_list>
    </vip>
    <check>
      <!-- Restarts all services in order if one of them is not running, or if CHECK fails. -->
      <custom ident="services" when="both" exec="check_services" action="restart" interval="5"/>
    </check>
    <user starttimeout="900">
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="CHECK" value="%CHECK%"/>
    </user>
  </service>
</safe>
