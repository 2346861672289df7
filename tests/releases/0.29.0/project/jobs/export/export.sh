echo "$SHOP" > orders.csv
