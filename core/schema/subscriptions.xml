<?xml version="1.0" encoding="UTF-8"?>
<!-- The records of the journal `subscriptions`. Message ids, enum values and the order of fields never change; new
     fields go to the end of a message's fields, with a higher version. -->
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="strandline.subscriptions"
                   id="7301" version="3" semanticVersion="1.3" byteOrder="littleEndian">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/>
      <type name="version" primitiveType="uint16"/>
    </composite>
    <composite name="groupSizeEncoding">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="numInGroup" primitiveType="uint16"/>
    </composite>
    <composite name="varString">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0" characterEncoding="UTF-8"/>
    </composite>
    <composite name="varBytes">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0"/>
    </composite>
    <enum name="Presence" encodingType="uint8">
      <validValue name="CONNECTED">1</validValue>
      <validValue name="SUSPENDED">2</validValue>
      <validValue name="EXPIRED">3</validValue>
    </enum>
    <enum name="GapReason" encodingType="uint8">
      <validValue name="NONE">0</validValue>
      <validValue name="TOO_MANY">1</validValue>
      <validValue name="EXPIRED">2</validValue>
      <validValue name="PAST_END">3</validValue>
      <validValue name="CORRUPT">4</validValue>
    </enum>
  </types>
  <!-- Every lower subscription id was given out. -->
  <sbe:message name="NextId" id="1" blockLength="8">
    <field name="nextId" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- The full state of a subscription. acknowledged: the last event that the subscriber processed. resume_from:
       every event before it is acknowledged or does not match the filter. gapEnd: exclusive. gapCount: null if
       unknown. history: the history of the events in which a subscriber last connected. droppedEnd: the subscriber has
       requested all events, and has not acknowledged that those before this number were dropped. A message is written
       in the lowest version that has its values. -->
  <sbe:message name="Subscription" id="2" blockLength="74">
    <field name="id" id="1" type="uint64" offset="0"/>
    <field name="acknowledged" id="2" type="uint64" offset="8"/>
    <field name="resume_from" id="3" type="uint64" offset="16"/>
    <field name="since" id="4" type="int64" offset="24"/>
    <field name="presence" id="5" type="Presence" offset="32"/>
    <field name="gapReason" id="6" type="GapReason" offset="33"/>
    <field name="gapFrom" id="7" type="uint64" offset="34"/>
    <field name="gapEnd" id="8" type="uint64" offset="42"/>
    <field name="gapCount" id="9" type="uint64" offset="50" presence="optional"/>
    <field name="history" id="16" type="uint64" offset="58" presence="optional" sinceVersion="1"/>
    <field name="droppedEnd" id="17" type="uint64" offset="66" presence="optional" sinceVersion="3"/>
    <group name="sources" id="10" dimensionType="groupSizeEncoding" blockLength="0">
      <data name="source" id="11" type="varString"/>
    </group>
    <group name="eventTypes" id="12" dimensionType="groupSizeEncoding" blockLength="0">
      <data name="eventType" id="13" type="varString"/>
    </group>
    <data name="name" id="14" type="varString"/>
    <data name="domains" id="15" type="varBytes"/>
  </sbe:message>
  <!-- The acknowledged position moved, or events passed that the filter does not match. -->
  <sbe:message name="Position" id="3" blockLength="24">
    <field name="id" id="1" type="uint64" offset="0"/>
    <field name="acknowledged" id="2" type="uint64" offset="8"/>
    <field name="resume_from" id="3" type="uint64" offset="16"/>
  </sbe:message>
  <!-- A subscription was deleted. -->
  <sbe:message name="Removed" id="4" blockLength="8">
    <field name="id" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- Every event before end was durable, so that its number is never given out again in the same history.
       The newest message counts. -->
  <sbe:message name="EventsEnd" id="5" blockLength="37">
    <field name="end" id="1" type="uint64" offset="0"/>
    <!-- A node of a cluster has all changes up to the record of the log with this position, first event number
         and checksum. With position 0, it has those of all records with a lower first number. A message of an
         earlier version leaves this unchanged. -->
    <field name="position" id="2" type="uint64" offset="8" sinceVersion="2"/>
    <field name="first" id="3" type="uint64" offset="16" sinceVersion="2"/>
    <field name="checksum" id="4" type="uint32" offset="24" sinceVersion="2"/>
    <!-- 0 if the earlier Outside messages no longer count. -->
    <field name="hasOutside" id="5" type="uint8" offset="28" sinceVersion="2"/>
    <!-- The history of the directory when the node last joined. -->
    <field name="joinedIn" id="6" type="uint64" offset="29" presence="optional" sinceVersion="2"/>
  </sbe:message>
  <!-- A node changes this subscription without its cluster, and has to share it when it returns. -->
  <sbe:message name="Outside" id="6" blockLength="1" sinceVersion="2">
    <!-- 0 if the cluster has no subscription of this name, so that its removal need not be shared. -->
    <field name="isKnown" id="1" type="uint8" offset="0" sinceVersion="2"/>
    <data name="name" id="2" type="varString"/>
  </sbe:message>
</sbe:messageSchema>
