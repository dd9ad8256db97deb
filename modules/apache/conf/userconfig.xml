<!DOCTYPE safe>
<!-- Apache on all nodes, behind one virtual IP address.
     Fill in VIRTUAL_IP. `havre module config` checks the other values against your nodes. -->
<safe>
  <!-- Alternative service names; only installed ones are used. You may append your services. -->
  <macro name="SERVICES" value="apache2, httpd"/>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <macro name="PORT" value="80"/>
  <macro name="TLS_PORT" value="443"/>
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
          <rule port="%PORT%" proto="tcp" filter="on_addr"/>
          <rule port="%TLS_PORT%" proto="tcp" filter="on_addr"/>
        </group>
      </loadbalancing_list>
    </vip>
    <errd>
      <!-- Detects immediately that the server has exited. -->
      <proc name="apache2" nameregex="^(apache2|httpd)$" class="both" action="restart"/>
    </errd>
    <check>
      <!-- Probes the server to detect a hang. -->
      <custom ident="apache" when="both" exec="check_services" action="restart" interval="5"/>
    </check>
    <user starttimeout="900">
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="VIRTUAL_IP" value="%VIRTUAL_IP%"/>
      <var name="PORT" value="%PORT%"/>
    </user>
  </service>
</safe>
