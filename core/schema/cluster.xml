<?xml version="1.0" encoding="UTF-8"?>
<!-- The log of a session or an event bus that runs on several machines, and the messages between its nodes. Message ids and the order of fields never change;
     new fields go to the end of a message's fields, with a higher version. -->
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="strandline.cluster"
                   id="7303" version="0" semanticVersion="1.0" byteOrder="littleEndian">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/>
      <type name="version" primitiveType="uint16"/>
    </composite>
    <composite name="varString">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0" characterEncoding="UTF-8"/>
    </composite>
    <composite name="varData16">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0"/>
    </composite>
    <composite name="varBytes">
      <type name="length" primitiveType="uint32" maxValue="2147483647"/>
      <type name="varData" primitiveType="uint8" length="0"/>
    </composite>
    <composite name="groupSizeEncoding">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="numInGroup" primitiveType="uint16" maxValue="65534"/>
    </composite>
  </types>
  <!-- A command of a client. The journal `input` has it too. -->
  <sbe:message name="Command" id="1" blockLength="8">
    <field name="number" id="1" type="uint64" offset="0"/>
    <data name="client" id="2" type="varString"/>
    <data name="command" id="3" type="varBytes"/>
  </sbe:message>
  <!-- The first record of the log. -->
  <sbe:message name="Start" id="2" blockLength="8">
    <field name="nextCommand" id="1" type="uint64" offset="0"/>
    <!-- The first record of the journal `input`, a message Setup of the schema strandline.session. -->
    <data name="setup" id="2" type="varBytes"/>
  </sbe:message>
  <!-- A node leads from here on. -->
  <sbe:message name="Lead" id="3" blockLength="28">
    <field name="epoch" id="1" type="uint64" offset="0"/>
    <field name="nextCommand" id="2" type="uint64" offset="8"/>
    <field name="instance" id="3" type="uint64" offset="16"/>
    <!-- The CRC-32C of the record before this one. -->
    <field name="previous" id="4" type="uint32" offset="24"/>
    <data name="node" id="5" type="varString"/>
  </sbe:message>
  <!-- Commands, and a digest of the leader's events. -->
  <sbe:message name="Block" id="4" blockLength="36">
    <field name="epoch" id="1" type="uint64" offset="0"/>
    <field name="firstCommand" id="2" type="uint64" offset="8"/>
    <field name="checkedCommand" id="3" type="uint64" offset="16"/>
    <field name="digest" id="4" type="uint64" offset="24"/>
    <field name="previous" id="5" type="uint32" offset="32"/>
    <group name="commands" id="6" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="command" id="7" type="varBytes"/>
    </group>
  </sbe:message>
  <!-- The state of a node. Nodes send it to each other, and nothing stores it. -->
  <sbe:message name="Status" id="5" blockLength="49">
    <field name="instance" id="1" type="uint64" offset="0"/>
    <field name="epoch" id="2" type="uint64" offset="8"/>
    <field name="position" id="3" type="uint64" offset="16"/>
    <field name="journalEnd" id="4" type="uint64" offset="24"/>
    <field name="checkedCommand" id="5" type="uint64" offset="32"/>
    <field name="digest" id="6" type="uint64" offset="40"/>
    <!-- 0 follower, 1 leader, 2 peer, 3 waiting peer. -->
    <field name="role" id="7" type="uint8" offset="48"/>
    <data name="node" id="8" type="varString"/>
  </sbe:message>
  <!-- The last command of each client. It is the first piece of the engine's state in a snapshot. -->
  <sbe:message name="Clients" id="6" blockLength="48">
    <field name="nextEvent" id="1" type="uint64" offset="0"/>
    <!-- The state of the SHA-256 over all events so far, as in the message Snapshot of the schema strandline.session. -->
    <field name="digestHash0" id="2" type="uint32" offset="8"/>
    <field name="digestHash1" id="3" type="uint32" offset="12"/>
    <field name="digestHash2" id="4" type="uint32" offset="16"/>
    <field name="digestHash3" id="5" type="uint32" offset="20"/>
    <field name="digestHash4" id="6" type="uint32" offset="24"/>
    <field name="digestHash5" id="7" type="uint32" offset="28"/>
    <field name="digestHash6" id="8" type="uint32" offset="32"/>
    <field name="digestHash7" id="9" type="uint32" offset="36"/>
    <field name="digestLength" id="10" type="uint64" offset="40"/>
    <group name="clients" id="11" blockLength="32" dimensionType="groupSizeEncoding">
      <field name="number" id="12" type="uint64" offset="0"/>
      <field name="command" id="13" type="uint64" offset="8"/>
      <field name="firstEvent" id="14" type="uint64" offset="16"/>
      <field name="events" id="15" type="uint64" offset="24"/>
      <data name="client" id="16" type="varString"/>
    </group>
    <data name="digestRest" id="17" type="varData16"/>
  </sbe:message>
  <!-- Events of a bus, and changes of its subscriptions. -->
  <sbe:message name="Events" id="7" blockLength="20">
    <field name="instance" id="1" type="uint64" offset="0"/>
    <field name="firstEvent" id="2" type="uint64" offset="8"/>
    <field name="previous" id="3" type="uint32" offset="16"/>
    <!-- Each one is a message Event, ContinuedEvent or TaggedEvent. The last one ends its atomic batch. -->
    <group name="events" id="4" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="event" id="5" type="varBytes"/>
    </group>
    <!-- Each one is a message Subscribed, Acknowledged or Removed. The changes come before the events. -->
    <group name="changes" id="6" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="change" id="7" type="varBytes"/>
    </group>
  </sbe:message>
  <sbe:message name="Event" id="8" blockLength="9">
    <!-- Milliseconds since 1970. -->
    <field name="time" id="1" type="int64" offset="0"/>
    <field name="domain" id="2" type="uint8" offset="8"/>
    <data name="type" id="3" type="varString"/>
    <data name="source" id="4" type="varString"/>
    <data name="payload" id="5" type="varBytes"/>
  </sbe:message>
  <sbe:message name="Subscribed" id="9" blockLength="9">
    <!-- The last event that a new subscriber has processed. The largest number if it starts with the next event. -->
    <field name="after" id="1" type="uint64" offset="0"/>
    <!-- 1 if a subscriber connects to the node that appended the record. 0 if that node had the subscription before. -->
    <field name="connects" id="8" type="uint8" offset="8"/>
    <group name="sources" id="2" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="source" id="3" type="varString"/>
    </group>
    <group name="eventTypes" id="4" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="eventType" id="5" type="varString"/>
    </group>
    <data name="name" id="6" type="varString"/>
    <!-- Each byte is a domain. -->
    <data name="domains" id="7" type="varData16"/>
  </sbe:message>
  <!-- The subscriber has processed all events up to this one. -->
  <sbe:message name="Acknowledged" id="10" blockLength="8">
    <field name="sequence" id="1" type="uint64" offset="0"/>
    <data name="name" id="2" type="varString"/>
  </sbe:message>
  <sbe:message name="Removed" id="11" blockLength="0">
    <data name="name" id="1" type="varString"/>
  </sbe:message>
  <!-- Follows Status in the same message between nodes. Nothing stores it. -->
  <sbe:message name="Health" id="12" blockLength="9">
    <field name="behind" id="1" type="uint64" offset="0"/>
    <!-- From 0 on: ready, catching_up, no_leader, log_unavailable, log_refuses, disk_full, stopped. -->
    <field name="condition" id="2" type="uint8" offset="8"/>
    <group name="missing" id="3" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="node" id="4" type="varString"/>
    </group>
    <data name="reason" id="5" type="varString"/>
    <data name="warning" id="6" type="varString"/>
  </sbe:message>
  <!-- The file `cluster-membership` has this message, optionally Lineage, and then the CRC-32C of both. -->
  <sbe:message name="Membership" id="13" blockLength="8">
    <!-- The first number that the directory may have given out alone. The largest number if there is none. -->
    <field name="leftAt" id="1" type="uint64" offset="0"/>
    <group name="servers" id="2" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="server" id="3" type="varString"/>
    </group>
    <group name="monitors" id="4" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="monitor" id="5" type="varString"/>
    </group>
    <data name="name" id="6" type="varString"/>
  </sbe:message>
  <!-- Like Event, but the next event of the record belongs to the same atomic batch. -->
  <sbe:message name="ContinuedEvent" id="14" blockLength="9">
    <field name="time" id="1" type="int64" offset="0"/>
    <field name="domain" id="2" type="uint8" offset="8"/>
    <data name="type" id="3" type="varString"/>
    <data name="source" id="4" type="varString"/>
    <data name="payload" id="5" type="varBytes"/>
  </sbe:message>
  <!-- Follows Health in the same message between nodes. Nothing stores it. Every node sets both bits, which 0.7.0 checks. -->
  <sbe:message name="Features" id="15" blockLength="8">
    <!-- Bit 0: the node reads ContinuedEvent. Bit 1: it reads TaggedEvent. Ignore unknown bits. -->
    <field name="features" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- An event with at least one tag. -->
  <sbe:message name="TaggedEvent" id="16" blockLength="10">
    <field name="time" id="1" type="int64" offset="0"/>
    <field name="domain" id="2" type="uint8" offset="8"/>
    <!-- 1 if the next event of the record belongs to the same atomic batch. Otherwise 0. -->
    <field name="continues" id="3" type="uint8" offset="9"/>
    <data name="type" id="4" type="varString"/>
    <data name="source" id="5" type="varString"/>
    <!-- The byte 0x1f and a tag, for each tag in its order. -->
    <data name="tags" id="6" type="varString"/>
    <data name="payload" id="7" type="varBytes"/>
  </sbe:message>
  <!-- Can follow Start in the first record of a bus's log, and Membership in its file. Earlier releases ignore it. -->
  <sbe:message name="Lineage" id="17" blockLength="40">
    <!-- The id of the store. If it is 0, the next three fields are absent too. -->
    <field name="store" id="1" type="uint64" offset="0"/>
    <!-- The history of the directory that began the log. -->
    <field name="history" id="2" type="uint64" offset="8"/>
    <!-- Higher for each new log of the cluster. -->
    <field name="run" id="3" type="uint64" offset="16"/>
    <!-- A random number that all logs of the cluster share. -->
    <field name="cluster" id="4" type="uint64" offset="24"/>
    <!-- The first number that a restore to an earlier point has left out. The largest number if there is none. -->
    <field name="restoredEnd" id="5" type="uint64" offset="32"/>
  </sbe:message>
  <!-- Follows StoredSeat and Mark. Can also follow Lineage in the first record of a log, of a session too. -->
  <sbe:message name="Register" id="18" blockLength="0">
    <!-- From the oldest one on. -->
    <group name="epochs" id="1" blockLength="17" dimensionType="groupSizeEncoding">
      <!-- A later log has a higher id. An epoch with the id 0 equals no other one. -->
      <field name="id" id="2" type="uint64" offset="0"/>
      <!-- The first number that was given out in the epoch, or 0 if that is unknown. -->
      <field name="first" id="3" type="uint64" offset="8"/>
      <!-- 0: a log. 1: a directory that has taken over. 2: any other directory. -->
      <field name="origin" id="4" type="uint8" offset="16"/>
    </group>
    <!-- Of two entries for a seat, the one with the higher generation counts, and then the higher `retired`. -->
    <group name="seats" id="5" blockLength="24" dimensionType="groupSizeEncoding">
      <!-- With bit 63, the seat stands for a node of an earlier release, and the rest is the CRC of its name. -->
      <field name="seat" id="6" type="uint64" offset="0"/>
      <field name="generation" id="7" type="uint64" offset="8"/>
      <!-- 0 while the seat is listed. Later retirements have higher numbers. -->
      <field name="retired" id="8" type="uint64" offset="16"/>
      <data name="name" id="9" type="varString"/>
    </group>
  </sbe:message>
  <!-- Can follow Lineage in the file of a membership, and follows Answer. Earlier releases ignore it. -->
  <sbe:message name="StoredSeat" id="19" blockLength="8">
    <!-- 0 if the directory has none. -->
    <field name="seat" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- With its Register in hexadecimal digits, the metadata `strandline.register` of a stream. -->
  <sbe:message name="Mark" id="20" blockLength="16">
    <!-- Only 0.7.0 sets and reads these two fields. Later releases write 0. -->
    <field name="end" id="1" type="uint64" offset="0"/>
    <field name="closedBy" id="2" type="uint64" offset="8"/>
  </sbe:message>
  <!-- Follows Features in the same message between nodes. Nothing stores it. -->
  <sbe:message name="Answer" id="21" blockLength="8">
    <!-- The creation of the log for which the node waits, in microseconds. 1 if that is unknown, 0 if it waits for none. -->
    <field name="log" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- A record of the log, together with the empty Block or Events that follows it. Only this seat may append the next record. -->
  <sbe:message name="Closed" id="22" blockLength="8">
    <field name="seat" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- Follows the Register of a StoredSeat. With it, a last epoch of origin 1 permits writes outside the log. 0.7.0 ignores it. -->
  <sbe:message name="Served" id="23" blockLength="8">
    <!-- The creation of the log that the directory has last served, in microseconds. 1 if that is unknown, 0 if there is none. -->
    <field name="log" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- Can follow Served in the file of a membership. The directory has left its cluster for good, or has not joined yet. -->
  <sbe:message name="Outside" id="24" blockLength="0"/>
</sbe:messageSchema>
